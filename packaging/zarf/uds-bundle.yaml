# The Zarf package for clusters with UDS Core. In the folder of a release, after `zarf package create .`: uds create .
kind: UDSBundle
metadata:
  name: peat
  version: "@VERSION@"
  description: The Peat operator, with its network rules for UDS Core.
packages:
  - name: peat
    path: .
    ref: "@VERSION@"
    overrides:
      operator:
        peat-operator:
          values:
            - path: package.enabled
              value: true
          variables:
            - name: REPLICAS
              description: Number of operator pods
              path: replicas
              default: 2
