# The cluster of `cargo xtask cluster up --flavor kind`. It has two workers, so that peers run on different Kubernetes nodes.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - role: control-plane
  - role: worker
  - role: worker
# Lets /etc/containerd/certs.d of a node name a registry.
containerdConfigPatches:
  - |
    [plugins."io.containerd.grpc.v1.cri".registry]
      config_path = "/etc/containerd/certs.d"
# For a machine with few cores: a late renewal of their lease would stop the controllers, and etcd would wait for the
# disk.
kubeadmConfigPatches:
  - |
    kind: ClusterConfiguration
    controllerManager: { extraArgs: { leader-elect: "false" } }
    scheduler: { extraArgs: { leader-elect: "false" } }
    etcd: { local: { extraArgs: { unsafe-no-fsync: "true" } } }
