# shellcheck shell=bash
# The commands that the stories of deliveries share.

hub() { kubectl "$@" --kubeconfig "$HUB_CONFIG" -n "$HUB_NAMESPACE"; }
ship() { kubectl --kubeconfig "$SHIP_CONFIG" "$@"; }
aboard() { KUBECONFIG=$SHIP_CONFIG kubectl peat "$@" -n ship; }
sign() { cosign sign --key cosign.key --signing-config signing.json --trusted-root root.json "$HUB/$1"; }

# base_image REGISTRY pushes a shell, on which `image` builds.
base_image() {
  mkdir -p base/bin && cp /bin/busybox base/bin && for it in sh cat sleep; do ln -s busybox "base/bin/$it"; done &&
    tar -cf base.tar -C base bin && crane append --oci-empty-base -f base.tar -t "$1/ghcr.io/acme/base:1" &&
    crane mutate --set-platform "linux/$(dpkg --print-architecture)" --env PATH=/bin "$1/ghcr.io/acme/base:1"
}

# image NAME VERSION pushes a shell with one new layer of $LAYER bytes.
image() {
  head -c "$LAYER" /dev/urandom >random && echo "$2" >version && tar -cf layer.tar random version &&
    crane append -b "$HUB/ghcr.io/acme/base:1" -f layer.tar -t "$HUB/$1:$2"
}

# artifact NAME pushes web.yaml.
artifact() {
  tar -czf web.tar.gz web.yaml && oras push --plain-http=false "$HUB/$1" web.tar.gz:application/vnd.oci.image.layer.v1.tar+gzip
}

# release VERSION COMMAND pushes an image and its manifests, and delivers them.
release() {
  image ghcr.io/acme/web "$1" &&
    kubectl create deployment web -n default --image "ghcr.io/acme/web:$1" --dry-run=client -o yaml -- /bin/sh -c "$2" |
    sed 's/^  strategy: {}/  progressDeadlineSeconds: 30\n  minReadySeconds: 5/; s/^      containers:/      terminationGracePeriodSeconds: 1\n&/' >web.yaml &&
    artifact "apps/web:$1" && hub peat deliver web "apps/web:$1" --images-from web.yaml --to '*' --soak 5s
}

runs() { test "$(ship exec -n default deploy/web -- cat /version)" = "$1"; }

# shows DELIVERY PATTERN succeeds if the hub's table has a line with the pattern.
shows() { hub peat delivery describe "$1" | tr -s ' ' | grep -E "$2"; }

# chart NAME writes a chart with a Deployment, and a ConfigMap of its values.
chart() {
  mkdir -p "$1/templates" && printf 'apiVersion: v2\nname: %s\nversion: 1.0.0\n' "$1" >"$1/Chart.yaml" &&
    printf 'image: %s\ncommand: sleep 9999\n' "$HUB/upstream/web:1" >"$1/values.yaml" &&
    cat >"$1/templates/all.yaml" <<'END'
apiVersion: apps/v1
kind: Deployment
metadata: { name: "{{ .Release.Name }}", labels: { version: "{{ .Chart.Version }}" } }
spec:
  minReadySeconds: 3
  selector: { matchLabels: { app: "{{ .Release.Name }}" } }
  template:
    metadata: { labels: { app: "{{ .Release.Name }}" } }
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{ name: app, image: "{{ .Values.image }}", command: [sh, -c, "{{ .Values.command }}"] }]
---
apiVersion: v1
kind: ConfigMap
metadata: { name: "{{ .Release.Name }}" }
data: { site: {{ toJson .Values.site | quote }} }
END
}

# hooked VERSION COMMAND HOOK delivers a StatefulSet with the command, and a hook for Argo CD that mounts a ConfigMap.
hooked() {
  image ghcr.io/acme/till "$1" && cat >web.yaml <<END &&
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: till }
spec:
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: till } }
  template:
    metadata: { labels: { app: till } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: ghcr.io/acme/till:$1
          command: [sh, -c, "$2"]
          readinessProbe: { exec: { command: [cat, /version] }, initialDelaySeconds: 2, periodSeconds: 1 }
---
apiVersion: batch/v1
kind: Job
metadata: { name: smoke-test, annotations: { argocd.argoproj.io/hook: PostSync } }
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      volumes: [{ name: gate, configMap: { name: gate, optional: true } }]
      containers: [{ name: test, image: "ghcr.io/acme/till:$1", command: [sh, -c, "$3"], volumeMounts: [{ name: gate, mountPath: /gate }] }]
END
    artifact "apps/till:$1" && hub peat deliver till "apps/till:$1" --images-from web.yaml --to '*' --waves 1 --soak 5s
}

# claim prints a claim with its volume.
claim() {
  cat <<'END'
apiVersion: v1
kind: PersistentVolume
metadata: { name: shop }
spec: { capacity: { storage: 1Mi }, accessModes: [ReadWriteOnce], hostPath: { path: /unused } }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data }
spec: { volumeName: shop, storageClassName: "", accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Mi } } }
END
}

# version DELIVERY NUMBER [FLAGS] delivers that version of the chart `shop` and of its image.
version() {
  image upstream/web "$2" && sed -i "s/^version: .*/version: $2.0.0/" shop/Chart.yaml &&
    echo "image: $HUB/upstream/web:$2" >values.yaml &&
    hub peat deliver "$1" shop=./shop -f values.yaml --target-namespace shop --to fleet=true --waves none "${@:3}"
}

desired() { hub get peatdelivery "$1" -o 'jsonpath={.spec.artifact}' | sed 's/^[^:]*:\([0-9]*\).*/\1/'; }
running() { ship get -n shop deployment/shop -o 'jsonpath={.spec.template.spec.containers[0].image}' | sed 's/.*://'; }

# pulls_again succeeds if the site's registry serves the image of each pod in the namespace `shop`.
pulls_again() {
  local registry=/api/v1/namespaces/ship/services/peat-registry-aurora:5000/proxy/v2 image
  for image in $(ship get -n shop pods -o 'jsonpath={.items[*].spec.containers[*].image}'); do
    ship get --raw "$registry/upstream/web/manifests/${image##*:}?ns=$HUB" || return
  done
}

# install_hook prints a Job for a chart, which fails until the ConfigMap `gate` exists.
install_hook() {
  cat <<'END'
apiVersion: batch/v1
kind: Job
metadata: { name: hook, annotations: { helm.sh/hook: post-install } }
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      volumes: [{ name: gate, configMap: { name: gate, optional: true } }]
      containers: [{ name: hook, image: "{{ .Values.image }}", command: [cat, /gate/open], volumeMounts: [{ name: gate, mountPath: /gate }] }]
END
}
