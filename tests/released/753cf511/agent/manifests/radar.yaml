id: radar
revision: r2
container:
  image: busybox:latest
  command: [sleep, "100000"]
  env: {RANGE: "24"}
