# The operator as a package of Zarf 0.68 or newer. In the directory of a release: zarf package create .
apiVersion: zarf.dev/v1alpha1
kind: ZarfPackageConfig
metadata:
  name: peat
  version: "@VERSION@"
  description: Injects Peat sidecars into pods, so that applications share JSON documents without a central server.
# A file, because Zarf passes a chart's own `variables` as strings, which the schema refuses for numbers and booleans.
variables:
  - name: VALUES
    description: A file with values of the chart peat-operator
    type: file
components:
  - name: operator
    required: true
    charts:
      - name: peat-operator
        # This also names our webhook configuration. The API server calls configurations in the order of their names, and
        # Zarf's, named `zarf`, must see the sidecar to rewrite its image.
        releaseName: peat-operator
        namespace: peat-system
        version: "@VERSION@"
        localPath: peat-operator-@VERSION@.tgz
        valuesFiles: [zarf-values.yaml]
    imageArchives:
      - path: image-peat-operator-@VERSION@-###ZARF_PKG_ARCH###.tar
        images: ["@REPOSITORY@/peat-operator:@VERSION@"]
      # No pod of the chart has this image: the operator injects it.
      - path: image-peat-node-@VERSION@-###ZARF_PKG_ARCH###.tar
        images: ["@REPOSITORY@/peat-node:@VERSION@"]
      - path: image-peat-relay-@VERSION@-###ZARF_PKG_ARCH###.tar
        images: ["@REPOSITORY@/peat-relay:@VERSION@"]
