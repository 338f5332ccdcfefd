apiVersion: v2
name: peat-node
description: Peat nodes without the operator. They share JSON documents with each other, and also run as sidecars of your own chart.
type: application
version: 1.0.0-rc.1
appVersion: 1.0.0-rc.1
keywords: [crdt, mesh, sidecar, local-first]
annotations:
  artifacthub.io/license: Apache-2.0
