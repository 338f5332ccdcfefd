services:
  web:
    image: busybox:latest
    command: [sleep, "100000"]
    depends_on: [db]
  db:
    image: busybox:latest
    command: [sleep, "100000"]
    environment:
      PASSWORD: ${PASSWORD}
    volumes: ["db:/data"]
volumes:
  db: {}
