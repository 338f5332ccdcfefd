# Advances the rollouts of deployments to machines, in the namespace of the PeatMesh coast. See docs/workloads/fleet.md.
# It needs the signing key: kubectl create secret generic peat-issuer --from-file=hub.key
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rollouts
spec:
  serviceName: rollouts
  selector:
    matchLabels: { app: rollouts }
  template:
    metadata:
      labels: { app: rollouts }
      annotations: { peat.mesh/inject: coast }
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: controller
          # Use the agent's image of your release.
          image: peat-agent
          args: [rollout, run, "--metrics-listen=0.0.0.0:8089"]
          ports:
            - { name: rollout-metrics, containerPort: 8089 }
          env:
            - { name: PEAT_AGENT_CONFIG, value: /config/config.yaml }
          resources:
            requests: { cpu: 50m, memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /config, readOnly: true }
            - { name: key, mountPath: /key, readOnly: true }
            - { name: state, mountPath: /state }
            # `deploy` computes the deltas of binaries there.
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: config, configMap: { name: rollouts } }
        - { name: key, secret: { secretName: peat-issuer } }
  # It has the recorded keys of the machines.
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: rollouts
data:
  config.yaml: |
    order-key: /key/hub.key
    order-agent-keys: /state/agents.keys
