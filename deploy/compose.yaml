# Three members on one host: docker compose -f deploy/compose.yaml up --detach --wait
# They have neither TLS nor authentication, so their ports are published on loopback only.
name: raftyard

x-member: &member
  build:
    context: ..
    dockerfile: deploy/Containerfile
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test:
      - CMD
      - python
      - -c
      # The empty ProxyHandler ignores http_proxy, which Docker may set in every container.
      - >-
        from urllib.request import ProxyHandler, build_opener;
        build_opener(ProxyHandler({})).open("http://127.0.0.1:2381/readyz")
    interval: 10s
    timeout: 5s
    start_period: 60s

x-settings: &settings
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:2381
  ETCD_INITIAL_CLUSTER: kv1=http://kv1:2380,kv2=http://kv2:2380,kv3=http://kv3:2380
  ETCD_AUTO_COMPACTION_RETENTION: 24h

services:
  kv1:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: kv1
      ETCD_ADVERTISE_CLIENT_URLS: http://kv1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://kv1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["kv1:/var/lib/kvstore"]

  kv2:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: kv2
      ETCD_ADVERTISE_CLIENT_URLS: http://kv2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://kv2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["kv2:/var/lib/kvstore"]

  kv3:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: kv3
      ETCD_ADVERTISE_CLIENT_URLS: http://kv3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://kv3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["kv3:/var/lib/kvstore"]

volumes:
  kv1:
  kv2:
  kv3:
