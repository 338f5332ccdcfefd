# shellcheck shell=bash
# The commands of the voyage, beside those of ../deliveries/functions.sh.
#
# $OLD has the sources and binaries of 753cf511, and $NEW the binaries of this build. $SANDBOX has the arguments of nsenter
# for a bash in the machine's network. The ports here are in networks of the test, or on its own end of the hub's link.

HUB_IP=$(hub get nodes -o 'jsonpath={.items[0].status.addresses[?(@.type=="InternalIP")].address}')
SHORE=${HUB_IP%.*}.1
HUB=127.0.0.1:0
# shellcheck disable=SC2034 # `image` reads it.
LAYER=20000
PATH=$OLD/bin:$PATH
chmod 711 .
# After SIGTERM, PostgreSQL would wait for the bridge to disconnect.
trap 'kill -QUIT "${POSTGRES:-}" 2>/dev/null; kill $(jobs -p) 2>/dev/null; wait' EXIT

# in_sandbox COMMAND runs it in the machine's network, with the functions that boot the machine.
# shellcheck disable=SC2086 # It is a list of arguments.
in_sandbox() { nsenter $SANDBOX -ec "cd $HOME && . $REPOSITORY/tests/kit/src/machine.sh && NSPAWN=${NSPAWN:-} && $1"; }
# shellcheck disable=SC2016 # The sandbox has other process IDs.
on_machine() { COMMAND=$1 in_sandbox 'nsenter --all -t "$(systemd_pid)" env -i PATH=/usr/bin:/usr/sbin bash -ec "$COMMAND"'; }
headquarters() { hub_exec rollouts-0 controller peat-agent "$@"; }
hub_exec() { timeout 60 kubectl exec -i --kubeconfig "$HUB_CONFIG" -n "$HUB_NAMESPACE" "$1" -c "$2" -- "${@:3}"; }
ship_exec() { timeout 60 kubectl exec -i --kubeconfig "$SHIP_CONFIG" -n ship "$1" -c "$2" -- "${@:3}"; }
hub_helm() { helm --kubeconfig "$HUB_CONFIG" "$@"; }
sql() { psql -h "$SHORE" -U postgres -qAtc "$1"; }

# The set-up

prepare_binaries() {
  mkdir old new && ln -s "$OLD"/bin/peat-* old &&
    for program in node operator bridge agent; do strip -o new/peat-$program "$NEW/peat-$program" || return; done &&
    cat >crashes <<'END'
#!/bin/sh
[ "$1" = --version ] && exec echo peat-agent 9
exit 3
END
}

# image_values RELEASE PREFIX prints the chart's values for the images of operator and sidecar.
image_values() { echo "{image: {repository: $2/peat-operator, tag: $1}, sidecar: {image: {repository: $2/peat-node, tag: $1}}}"; }

install_operators() {
  image_values old peat.local >values.yaml &&
    for config in "$HUB_CONFIG" "$SHIP_CONFIG"; do
      helm install peat-operator "$OLD/charts/peat-operator" -n peat-system --create-namespace -f values.yaml --wait \
        --kubeconfig "$config" || return
    done
}

create_hub() {
  hub create secret tls registry --cert tls.crt --key tls.key &&
    hub create secret generic push --from-literal=tokens=secret-of-the-pipeline &&
    ISSUER=$(peat-agent issuer-key hub.key 2>/dev/null) && hub create secret generic peat-issuer --from-file=hub.key &&
    hub apply -f - <<END &&
apiVersion: peat.mesh/v1alpha1
kind: PeatMesh
metadata: { name: coast }
spec:
  profile: Production
  expose: { type: NodePort }
  registry: { pushSecretName: push, tlsSecretName: registry }
  sites: { issuers: ["$ISSUER"] }
END
    hub wait peatmesh/coast --for=condition=Exposed --timeout=5m
}

# The broker and the database of the hub. The subscriber keeps its session, and so misses no message.
start_servers() {
  local postgres
  postgres=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
  install -d -o nobody postgres &&
    setpriv --reuid=nobody "$postgres/initdb" -D postgres --no-sync --username=postgres --encoding=UTF8 --locale=C &&
    echo 'host all,replication all 10.0.0.0/8 trust' >>postgres/pg_hba.conf || return
  setpriv --reuid=nobody "$postgres/postgres" -D postgres -h "$SHORE" -k '' -F -c wal_level=logical &>postgres.log &
  POSTGRES=$!
  printf 'listener 1883 %s\nallow_anonymous true\nmax_queued_messages 100000\n' "$SHORE" >hub.conf
  mosquitto -c hub.conf &>mosquitto.log &
  (
    until mosquitto_pub -h "$SHORE" -t ready -n; do sleep 0.1; done
    exec mosquitto_sub -h "$SHORE" -t 'sensors/#' -q 1 -c -i voyage
  ) >messages 2>subscriber.log &
}

# Forwards a port to the hub's registry. That ends when its store restarts, and the next one keeps the address.
log_in() {
  crane catalog "$HUB" &>/dev/null && return
  # The last process must have freed the port, and its output must not count for the next one.
  # If it has exited, its ID may belong to another process by now.
  if jobs -pr | grep -qx "${FORWARD:-none}"; then kill "$FORWARD" && wait "$FORWARD"; fi
  : >forward
  kubectl port-forward service/peat-registry-coast "${HUB#*:}:5000" --address 127.0.0.1 --kubeconfig "$HUB_CONFIG" \
    -n "$HUB_NAMESPACE" &>forward &
  FORWARD=$!
  until grep -q Forwarding forward; do
    kill -0 "$FORWARD" || { cat forward && return 1; }
    sleep 0.1
  done
  HUB=$(grep -om1 '127.0.0.1:[0-9]*' forward) && crane auth login "$HUB" -u ci -p secret-of-the-pipeline
}

# application MESH NAMESPACE IMAGE prints the Deployment of an application.
application() {
  cat <<END
apiVersion: apps/v1
kind: Deployment
metadata: { name: app, namespace: $2 }
spec:
  selector: { matchLabels: { app: app } }
  template:
    metadata: { labels: { app: app }, annotations: { peat.mesh/inject: $1 } }
    spec:
      containers:
        - name: app
          image: $3
          # As the first process, sleep would ignore SIGTERM, and use up the time in which its sidecar drains.
          command: [sleep, infinity]
      shareProcessNamespace: true
END
}

# apply_controller SOURCES RELEASE
apply_controller() { sed "s|image: peat-agent|image: peat.local/peat-agent:$2|" "$1/examples/rollout-controller.yaml" | hub apply -f -; }

start_hub_applications() {
  crane push app.tar "$HUB/ghcr.io/acme/base:1" &&
    application coast "$HUB_NAMESPACE" peat.local/app:1 | hub apply -f - &&
    apply_controller "$OLD" old &&
    hub_helm install bridge "$OLD/charts/peat-bridge" -n "$HUB_NAMESPACE" -f - <<END
mesh: coast
image: { repository: peat.local/peat-bridge, tag: old }
config:
  mqtt:
    url: mqtt://$SHORE:1883
    receive: [{ stream: readings, topics: "sensors/#" }]
  postgres:
    url: postgres://postgres@$SHORE/postgres?sslmode=disable
    export: [{ collection: logs, table: logs }]
    import: [{ table: orders, collection: orders, id: "all:{id}" }]
END
}

hub_applications_are_ready() {
  for object in deployment/app deployment/bridge-peat-bridge statefulset/rollouts; do
    hub rollout status $object --timeout 2s || return
  done
}

invite() { hub peat invite "$@" --write logs,lists >"$1.invite"; }

join_ship() {
  ship apply -n ship -f - <<END &&
apiVersion: peat.mesh/v1alpha1
kind: PeatMesh
metadata: { name: aurora }
spec: { profile: Production, persistence: { replicas: 1 }, registry: { clusterIP: 10.96.0.50 } }
END
    invite aurora --type cluster && aboard join aurora.invite --timeout=5m &&
    aboard registry setup flux apps/app | ship apply -f - && aboard registry setup flux | ship apply -f -
}

# start_tunnels DISH GROUND_STATION PORT. The addresses of the tunnel are reserved for benchmarks (RFC 2544).
start_tunnels() {
  local hub_network device=tun-name=satellite,iff-no-pi,up
  hub_network=peat-$(echo "$HUB_IP" | cut -d. -f3)
  in_sandbox "setsid --fork socat TUN:198.18.0.2/30,$device UDP-DATAGRAM:$1,bind=:$3 &>tunnel.log
    until ip link set satellite mtu 1400 && ip route add $HUB_IP via 198.18.0.1; do sleep 0.1; done" || return
  ip netns exec "$hub_network" socat TUN:198.18.0.1/30,$device "UDP-DATAGRAM:$2,bind=:$3" &>>tunnel.log &
  until ip -n "$hub_network" link set satellite mtu 1400; do kill -0 $! && sleep 0.1 || return; done
}

# The machine has the packages of 753cf511, a disk of its own for the node, and a broker beside it.
join_machine() {
  mkdir -p tree/target packages disk && cp -r "$OLD"/{packaging,examples,LICENSE} tree && ln -s "$OLD/bin" tree/target/release &&
    for config in packaging/{.,node,bridge}/nfpm.yaml; do
      echo 'deb: {compression: none}' >>"tree/$config" &&
        (cd tree && VERSION=0.1.0 ARCH=$(dpkg --print-architecture) "$NFPM" package --config "$config" --packager deb --target ../packages) || return
    done &&
    cp -a "$DEBIAN" machine && truncate -s 2G disk.img && mkfs.ext4 -q -m 0 disk.img && invite tablet &&
    printf 'listener 1883 127.0.0.1\nallow_anonymous true\nmax_queued_messages 100000\n' >tablet.conf &&
    in_sandbox 'mount -o loop disk.img disk && chmod 700 disk && mosquitto -d -c tablet.conf' && boot &&
    on_machine "dpkg -i /mnt/packages/*.deb
      printf 'vm-enabled: false\ncompose-enabled: false\ntrial-time: 2s\ndocker-host: unix:///mnt/docker.sock\n' >>/etc/peat-agent/config.yaml
      echo 'discovery-mode: none' >/etc/peat-node/config.yaml
      peat-node init /mnt/tablet.invite
      peat-agent init
      echo '{site: tablet, mqtt: {url: \"mqtt://127.0.0.1:1883\", send: [{stream: readings, topics: \"sensors/#\"}]}}' >/etc/peat-bridge/config.yaml
      systemctl enable --now peat-bridge" &&
    on_machine 'timeout 120 sh -c "until peat-node doc list peat.bridge.stream.readings | grep .; do sleep 0.2; done"'
}

boot() {
  # shellcheck disable=SC2016 # The sandbox expands them.
  NSPAWN=$(in_sandbox 'enter_control_groups && power_on --bind "$HOME:/mnt" --bind "$HOME/disk:/var/lib/private" && echo $NSPAWN') &&
    for _ in {1..600}; do
      on_machine 'systemctl is-active multi-user.target' &>/dev/null && return
      sleep 0.2
    done && false
}

# A site that is about to be stolen.
start_stolen() {
  [ -e stolen.invite ] || invite stolen || return
  "$OLD/bin/peat-node" --data-dir stolen --join-file stolen.invite --listen "unix://$HOME/stolen.sock" --discovery-mode none \
    --iroh-udp-port 0 &>>stolen.log &
  STOLEN=$!
}

restart_stolen() {
  kill -9 "$STOLEN"
  wait "$STOLEN"
  start_stolen
}

# The applications

# at PLACE ARGUMENTS runs peat-node there.
at() {
  case $1 in
  hub) hub_exec deployment/app peat-node peat-node "${@:2}" ;;
  aurora) ship_exec deployment/app peat-node peat-node "${@:2}" ;;
  tablet) on_machine "peat-node $(printf '%q ' "${@:2}")" ;;
  stolen) peat-node "${@:2}" --api "unix://$HOME/stolen.sock" ;;
  esac
}

# call PLACE METHOD REQUEST calls the API there.
call() {
  local curl=(curl -fsS -m 20 -H 'content-type: application/json' -d "$3") path=peat.node.v1.Node/$2
  case $1 in
  hub) hub_exec deployment/app app "${curl[@]}" "http://127.0.0.1:50051/$path" ;;
  aurora) ship_exec deployment/app app "${curl[@]}" "http://127.0.0.1:50051/$path" ;;
  tablet) in_sandbox "${curl[*]@Q} --unix-socket /proc/\$(systemd_pid)/root/run/peat-node/api.sock http://localhost/$path" ;;
  esac
}

# put_file PLACE NAME puts a random file, and prints its hash.
put_file() { head -c 50000 /dev/urandom >payload && at "$1" file put - "$2" <payload &>/dev/null && sha256sum <payload; }
publish() { in_sandbox "mosquitto_pub -q 1 -t sensors/log -m $1"; }

# The rollouts

release_application() {
  log_in && image ghcr.io/acme/app "$1" && application aurora ship "ghcr.io/acme/app:$1" >web.yaml && artifact "apps/app:$1" &&
    hub peat deliver app "apps/app:$1" --images-from web.yaml --to aurora --soak 1s
}

application_runs() { test "$(ship get -n ship pods -l app=app -o 'jsonpath={.items[*].spec.containers[0].image}')" = "ghcr.io/acme/app:$1"; }

deploy_workload() {
  echo "{id: web, revision: r$1, container: {image: '$BUSYBOX', command: [sleep, '999999'], env: {LEG: '$1'}, stop_timeout_seconds: 1}}" |
    headquarters deploy -f - --to tablet --soak 1s
}

workload_runs() { docker exec web env | grep -x "LEG=$1"; }

# The upgrade

upgrade_operator() {
  PATH=$NEW:$PATH
  image_values new peat.local >values.yaml &&
    hub_helm upgrade peat-operator "$REPOSITORY/charts/peat-operator" -n peat-system --reset-then-reuse-values -f values.yaml --wait
}

hub_stores_are_upgraded() {
  test "$(hub get pods peat-store-coast-{0,1} -o 'jsonpath={.items[*].spec.containers[0].image}')" = 'peat.local/peat-node:new peat.local/peat-node:new' &&
    test "$(kubectl --kubeconfig "$HUB_CONFIG" get pods -n peat-system -o name | wc -l)" = 1
}

upgrade_hub_applications() {
  hub rollout restart deployment/app && apply_controller "$REPOSITORY" new &&
    hub_helm upgrade bridge "$REPOSITORY/charts/peat-bridge" -n "$HUB_NAMESPACE" --reset-then-reuse-values --set image.tag=new
}

push_upgrade() { log_in && for name in peat-operator peat-node; do crane push new/$name.tar "$HUB/peat/$name:new" || return; done; }

deliver_upgrade() {
  image_values new "$HUB/peat" >values.yaml &&
    hub peat deliver peat-operator "$REPOSITORY/charts/peat-operator" --target-namespace peat-system -f values.yaml --to aurora --soak 1s
}

# deploy_system REVISION FIELDS
deploy_system() { echo "{id: peat-system, revision: $1, system: {$2}}" | headquarters deploy -f - --to tablet --soak 1s; }

ship_is_upgraded() { ship_exec peat-store-aurora-0 peat-node peat-node --version | grep "$VERSION"; }

machine_is_upgraded() {
  for program in node agent; do
    on_machine "/proc/\$(systemctl show -P MainPID peat-$program)/exe --version" | grep "$VERSION" || return
  done
}

shows_new_version() { hub peat sites | grep -E "^$1 .* $VERSION "; }

# The mishaps, and what the hub shows of them

# shellcheck disable=SC2016 # The sandbox has other process IDs.
cut_power() { in_sandbox 'kill -9 "$(systemd_pid)" && while kill -0 "$NSPAWN" 2>/dev/null; do sleep 0.1; done'; }
# shellcheck disable=SC2016 # Only the sandbox has this disk.
fill_disk() { in_sandbox '[ -e disk/filler ] || fallocate -l $(($(df -B1 --output=avail disk | tail -1) - 100000)) disk/filler; cat /dev/zero >>disk/filler || true'; }
free_disk() { in_sandbox 'rm disk/filler'; }
copy_disk() { in_sandbox 'rm -rf copy && cp -a disk copy'; }
restore_disk() { in_sandbox 'rm -rf disk/* && cp -a copy/. disk && echo "the disk has an old image"'; }

# flip_bit NUMBER flips a bit in the machine's database. The number chooses a file, and a byte in it that is not zero.
flip_bit() { NUMBER=$1 in_sandbox "$(declare -f flip_bit_here); flip_bit_here"; }
flip_bit_here() {
  local files file bytes position value
  mapfile -t files < <(find disk/peat-node -path '*/store/*' -type f -size +2 | sort)
  file=${files[NUMBER % ${#files[@]}]}
  mapfile -t bytes < <(cmp -l -n 1000000 "$file" /dev/zero 2>/dev/null)
  read -r position value _ <<<"${bytes[NUMBER / 100 % ${#bytes[@]}]}"
  printf '%b' "\\0$(printf %o $((8#$value ^ 1)))" | dd of="$file" bs=1 seek=$((position - 1)) conv=notrunc status=none
  echo "byte $position of $file is changed"
}

# boot_with_clock OFFSET boots the machine so that Peat's services see a wall clock with this offset, such as +3y.
boot_with_clock() {
  cp "$LIBFAKETIME" machine/usr/lib/libfaketime.so && set_clock "$1" && mkdir -p "$CLOCK_SETTINGS" &&
    cat >"$CLOCK_SETTINGS/clock.conf" <<END && boot
[Service]
Environment=LD_PRELOAD=/usr/lib/libfaketime.so FAKETIME_TIMESTAMP_FILE=/usr/lib/clock FAKETIME_NO_CACHE=1
Environment=FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1
END
}
CLOCK_SETTINGS=machine/etc/systemd/system/peat-.service.d
set_clock() { echo "$1" >clock && chmod 644 clock && mv clock machine/usr/lib/clock; }
correct_clock() { set_clock +0 && rm -r "$CLOCK_SETTINGS"; }

# A second machine that runs a copy of the node's disk.
start_clone() {
  "$NEW/peat-node" --data-dir copy/peat-node --listen "unix://$HOME/clone.sock" --discovery-mode none --iroh-udp-port 0 &>clone.log &
  CLONE=$!
}

stop_clone() {
  kill -9 "$CLONE" || return
  wait "$CLONE"
  true
}

announce() { hub patch peatmesh coast --type merge -p "{\"spec\": {\"expose\": {\"addresses\": $1}}}"; }

has_state() { hub peat sites | grep -E "^$1 +[A-Za-z]+ +$2 "; }
is_connected() { has_state "$1" Connected; }
# With `! is_connected`, a failure of the plugin would count as success.
is_not_connected() { hub peat sites >table && ! grep -E "^$1 +[A-Za-z]+ +Connected " table; }
needs_attention() { hub peat sites --needs-attention | grep "^$1 "; }

# store_process KUBECTL POD prints the process ID of a store.
store_process() {
  local container
  container=$($1 get pod "$2" -o 'jsonpath={.status.containerStatuses[0].containerID}') &&
    grep -ls "${container#*//}" /proc/[0-9]*/cgroup | head -n 1 | cut -d/ -f3
}

usage() {
  local pod process
  for pod in 'hub peat-store-coast-0' 'ship_namespace peat-store-aurora-0'; do
    # shellcheck disable=SC2086 # These are two arguments.
    process=$(store_process $pod)
    echo "$(awk '/^RssAnon/ { print $2 }' "/proc/$process/status") memory of ${pod#* }"
    echo "$(du -sk "/proc/$process/root/var/lib/peat/" | cut -f1) disk of ${pod#* }"
  done
  for program in node agent bridge; do
    echo "$(on_machine "grep ^RssAnon /proc/\$(systemctl show -P MainPID peat-$program)/status" | tr -dc 0-9) memory of the machine's $program"
  done
  echo "$(on_machine 'du -sk /var/lib/private/peat-node' | cut -f1) disk of the machine's node"
}
ship_namespace() { ship -n ship "$@"; }

describe() {
  hub peat sites
  hub peat check
  hub get pods,peatdeliveries
  hub peat delivery describe app
  headquarters fleet
  hub logs deployment/bridge-peat-bridge -c bridge --tail 15
  ship get pods,nodes -A
  # If the ship's Kubernetes node is down, only these show why.
  tail -n 8 "${SHIP_CONFIG%/*}"/log/{containerd,kubelet}.log
  aboard check
  on_machine 'peat-node status; journalctl --no-pager -n 40 -u "peat-*"'
  true
}
