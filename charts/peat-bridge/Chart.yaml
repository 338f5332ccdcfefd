apiVersion: v2
name: peat-bridge
description: Carries rows of PostgreSQL, messages of MQTT and NATS, and telemetry through a Peat mesh. It needs the Peat operator.
type: application
version: 0.1.0
appVersion: 0.1.0
keywords: [edge, mqtt, nats, postgresql, prometheus, opentelemetry]
annotations:
  artifacthub.io/license: Apache-2.0
