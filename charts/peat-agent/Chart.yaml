apiVersion: v2
name: peat-agent
description: The workload agent on each Kubernetes node. It runs containers, compose projects and virtual machines beside the pods, also while the control plane is out of reach.
type: application
version: 1.0.0-rc.1
appVersion: 1.0.0-rc.1
keywords: [edge, docker, libvirt, local-first]
annotations:
  artifacthub.io/license: Apache-2.0
