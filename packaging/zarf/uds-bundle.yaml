# The Zarf package for clusters with UDS Core.
# In the directory of a release, run `zarf package create .` and then `uds create .`.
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
