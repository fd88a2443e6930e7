# Runs any number of agents as replicas, with the service name as their seed. Run docker/prepare.sh, then:
#
#     docker-compose --file scale.yml up -d --scale pogo=5
services:
  pogo:
    image: ${POGO_IMAGE:-pogo:local}
    environment:
      # Each member is named after its container's host name. The service name resolves to all running replicas, so
      # any of them can restart.
      # Replicas have no volume of their own, so the children are forgotten if all of them stop. `accept_loss` allows that.
      POGO_BACKEND: gossip://0.0.0.0:7946?seeds=pogo&key=/run/pogo.key&preset=local&accept_loss=yes
      POGO_HTTP: 0.0.0.0:7900
      POGO_HTTP_TOKEN: ${POGO_HTTP_TOKEN:?run docker/prepare.sh first}
    volumes:
      - ${POGO_KEY:-./pogo.key}:/run/pogo.key:ro
    networks: [pogo]
    # Each replica gets a random host port. To find it: docker-compose --file scale.yml port --index=2 pogo 7900
    ports: ["127.0.0.1::7900"]
    # Run as the owner of the key file, without capabilities.
    user: ${POGO_USER:?run docker/prepare.sh first}
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    restart: unless-stopped
    # Must exceed the drain timeout (10 s) plus the longest grace period of any child (5 s by default).
    stop_grace_period: 20s
    healthcheck:
      test: [CMD, /pogo, members, --json, --http, "127.0.0.1:7900"]
      interval: 5s
      timeout: 2s
      start_period: 20s

networks:
  pogo: {}
