apiVersion: v2
name: peat-operator
description: Injects Peat sidecars into pods, so that applications share JSON documents without a central server.
type: application
version: 1.0.0-rc.1
appVersion: 1.0.0-rc.1
kubeVersion: ">=1.33.0-0"
keywords: [crdt, mesh, sidecar, operator, local-first]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
dependencies:
  - name: peat-crds
    version: 1.0.0-rc.1
    alias: crds
    condition: crds.enabled
