id: web
container:
  image: busybox:latest
  command: [sleep, "100000"]
  ports: ["8080:80"]
  resources: { memory_bytes: 134217728 }
  user: "1000:1000"
  read_only: true
  cap_drop: [NET_RAW]
  tmpfs: ["/cache:size=1m"]
  extra_hosts: ["hub:192.0.2.7"]
  working_dir: /cache
