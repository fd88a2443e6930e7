# Three agents on a private network. Run docker/prepare.sh before the first `docker-compose up -d`. It builds the
# image and creates the cluster key, the HTTP token and a data directory for each agent, so that child specs
# survive a stop of all three.
x-agent: &agent
  image: ${POGO_IMAGE:-pogo:local}
  environment:
    # Every agent is a seed, so any of them can restart.
    # The preset 'local' detects a silent member within 1 s; 'lan' allows 5 s.
    POGO_BACKEND: gossip://0.0.0.0:7946?seeds=pogo-1:7946,pogo-2:7946,pogo-3:7946&key=/run/pogo.key&data=/data&preset=local
    POGO_HTTP: 0.0.0.0:7900
    POGO_HTTP_TOKEN: ${POGO_HTTP_TOKEN:?run docker/prepare.sh first}
  networks: [pogo]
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

services:
  pogo-1:
    <<: *agent
    hostname: pogo-1
    volumes: ["${POGO_KEY:-./pogo.key}:/run/pogo.key:ro", "${POGO_DATA:-./data}/pogo-1:/data"]
    ports: ["127.0.0.1:${POGO_PORT_1:-7901}:7900"]
  pogo-2:
    <<: *agent
    hostname: pogo-2
    volumes: ["${POGO_KEY:-./pogo.key}:/run/pogo.key:ro", "${POGO_DATA:-./data}/pogo-2:/data"]
    ports: ["127.0.0.1:${POGO_PORT_2:-7902}:7900"]
  pogo-3:
    <<: *agent
    hostname: pogo-3
    volumes: ["${POGO_KEY:-./pogo.key}:/run/pogo.key:ro", "${POGO_DATA:-./data}/pogo-3:/data"]
    ports: ["127.0.0.1:${POGO_PORT_3:-7903}:7900"]

networks:
  pogo: {}
