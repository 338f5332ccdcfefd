id: shop
compose:
  file: docker-compose.yml
  env: { PASSWORD: change-me }
