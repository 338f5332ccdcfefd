apiVersion: v2
name: peat-crds
description: The CustomResourceDefinitions of PeatMesh and PeatPeer. They are templates, so that an upgrade of the chart updates them.
type: application
version: 1.0.0-rc.1
appVersion: 1.0.0-rc.1
