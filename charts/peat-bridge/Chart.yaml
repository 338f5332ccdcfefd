apiVersion: v2
name: peat-bridge
description: Carries rows of PostgreSQL, messages of MQTT and NATS, and telemetry through a Peat mesh. It needs the Peat operator.
type: application
version: 1.0.0-rc.1
appVersion: 1.0.0-rc.1
keywords: [edge, mqtt, nats, postgresql, prometheus, opentelemetry]
annotations:
  artifacthub.io/license: Apache-2.0
