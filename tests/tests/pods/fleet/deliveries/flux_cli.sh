#!/usr/bin/env bash
# flux_cli.sh NAME takes the steps of Flux's controllers for this Kustomization, by Flux's command line and Helm. It
# fetches, builds and applies the artifact, installs its HelmReleases, and reports success.
set -euo pipefail
cd "$(mktemp -d -p "$HOME")"

kubectl port-forward -n ship service/peat-registry-aurora :5000 >forward 2>&1 &
forwarder=$!
trap 'kill $forwarder' EXIT
until registry=$(grep -om1 '127.0.0.1:[0-9]*' forward); do
  kill -0 "$forwarder"
  sleep 0.1
done

# forwarded OBJECT prints its URL with the forwarded port. It must name the ship's registry, which has no TLS.
forwarded() {
  jq -er --arg registry "$registry" '.spec | select(.insecure == true) | .url
    | "oci://" + $registry + capture("^oci://peat-registry-aurora[.]ship[.]svc:5000(?<path>/.*)").path' "$1"
}

# install_release OBJECT installs the chart of a HelmRelease, with its values.
install_release() {
  local namespace values=()
  namespace=$(jq -r .metadata.namespace "$1")
  kubectl get -n "$namespace" "helmrepository/$(jq -r .spec.chart.spec.sourceRef.name "$1")" -o json >repository.json
  while read -r name key; do
    kubectl get -n "$namespace" "configmap/$name" -o json | jq -er --arg key "$key" '.data[$key]' >"given-$key"
    values+=(--values "given-$key")
  done < <(jq -r '.spec.valuesFrom[] | .name + " " + .valuesKey' "$1")
  helm upgrade --install -n "$namespace" "$(jq -r .metadata.name "$1")" --plain-http "${values[@]}" \
    "$(forwarded repository.json)/$(jq -r .spec.chart.spec.chart "$1")" --version "$(jq -r .spec.chart.spec.version "$1")" \
    --wait --timeout "$(jq -r .spec.timeout "$1")"
}

# report OBJECT FIELDS writes its status: these fields, and that it is ready.
report() {
  jq --arg revision "$revision" --arg digest "$digest" '{status: ('"$2"' + {conditions: [{type: "Ready", status: "True",
    reason: "Succeeded", message: "", observedGeneration: .metadata.generation, lastTransitionTime: (now | todate)}]})}' \
    "$1" >status.json
  kubectl patch -f "$1" --subresource=status --type=merge --patch-file=status.json
}

kubectl get -n flux-system "kustomization/$1" -o json >kustomization.json
kubectl get -n flux-system "ocirepository/$(jq -r .spec.sourceRef.name kustomization.json)" -o json >source.json
repository=$(forwarded source.json)
tag=$(jq -r .spec.ref.tag source.json)
digest=$(crane digest --insecure "${repository#oci://}:$tag")
revision=$tag@$digest
mkdir files
flux pull artifact "$repository@$digest" --insecure-registry --output files
flux build kustomization "$1" --path "files/$(jq -r '.spec.path // "."' kustomization.json)" >objects.yaml
kubectl apply --server-side -f objects.yaml -o json |
  jq -c '(.items // [.])[] | select(.kind == "HelmRelease")' >releases.json
while read -r release; do
  echo "$release" >release.json
  install_release release.json
  report release.json '{observedGeneration: .metadata.generation}'
done <releases.json

# shellcheck disable=SC2016 # jq expands them.
report source.json '{artifact: {$revision, $digest, path: "none", url: "none", lastUpdateTime: (now | todate)}}'
# shellcheck disable=SC2016
report kustomization.json '{lastAttemptedRevision: $revision, lastAppliedRevision: $revision}'
