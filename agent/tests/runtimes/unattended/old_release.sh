# shellcheck shell=bash
# The ship runs node and agent of 26ef62f5, which are in $RELEASE. Their `init` takes no name, peer or label.
start_headquarters
(
  PATH=$RELEASE:$PATH
  peat-node init --dir ship/node --shared-key-file hq/node/key --hold '*:ship,*:all'
  echo "peer: ['$PEER']" >>ship/node/config.yaml
  peat-agent init --dir ship/agent --node-config ship/node/config.yaml --issuer "$(head -1 hq/agent/issuers)"
  start ship --node-id ship --vm-enabled=false --node-labels kind=ship
)
soon 120 'hq fleet kind=ship | grep ready'

hq machine set ship port=7
for revision in r1 r2; do
  echo "{id: web, revision: $revision, container: {image: '$BUSYBOX', command: [sleep, '9999'],
    env: {PORT: '$revision-\${machine.port}'}, stop_timeout_seconds: 1}}" >web.yaml
  deploy web.yaml
  docker exec web env | has "PORT=$revision-7"
done
hq rollout undo web --wait --timeout 2m
docker exec web env | has PORT=r1-7

echo '{id: peat-system, system: {node_settings: {log-level: debug}}}' >system.yaml
hq deploy -f system.yaml --to kind=ship
hq deployment describe peat-system | has 'excluded +it cannot upgrade itself'
