apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvstore
spec:
  serviceName: kvstore-members
  # Changing this number does not add or remove members; see docs/kvstore/DEPLOYMENT.md.
  replicas: 3
  # No member is ready before a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: kvstore
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvstore
    spec:
      automountServiceAccountToken: false
      # A service named "etcd" would otherwise add ETCD_* variables.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvstore
      containers:
        - name: kvstore
          image: raftyard
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          env:
            - name: ETCD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: DOMAIN
              value: kvstore-members.$(NAMESPACE).svc
            - name: ETCD_ADVERTISE_CLIENT_URLS
              value: https://$(ETCD_NAME).$(DOMAIN):2379
            - name: ETCD_INITIAL_ADVERTISE_PEER_URLS
              value: https://$(ETCD_NAME).$(DOMAIN):2380
            - name: ETCD_INITIAL_CLUSTER
              value: "kvstore-0=https://kvstore-0.$(DOMAIN):2380,\
                kvstore-1=https://kvstore-1.$(DOMAIN):2380,\
                kvstore-2=https://kvstore-2.$(DOMAIN):2380"
            - name: ETCD_INITIAL_CLUSTER_STATE
              value: new
            - name: ETCD_LISTEN_CLIENT_URLS
              value: https://0.0.0.0:2379
            - name: ETCD_LISTEN_PEER_URLS
              value: https://0.0.0.0:2380
            - name: ETCD_LISTEN_METRICS_URLS
              value: http://0.0.0.0:2381
            - name: ETCD_AUTO_COMPACTION_RETENTION
              value: 24h
            # Clients and peers need a certificate, because not every cluster enforces network
            # policies. There are two CAs, because a peer can read and change all data.
            - { name: ETCD_CERT_FILE, value: /etc/kvstore/server.pem }
            - { name: ETCD_KEY_FILE, value: /etc/kvstore/server.key }
            - { name: ETCD_TRUSTED_CA_FILE, value: /etc/kvstore/ca.pem }
            - { name: ETCD_CLIENT_CERT_AUTH, value: "true" }
            - { name: ETCD_PEER_CERT_FILE, value: /etc/kvstore/peer.pem }
            - { name: ETCD_PEER_KEY_FILE, value: /etc/kvstore/peer.key }
            - { name: ETCD_PEER_TRUSTED_CA_FILE, value: /etc/kvstore/peer-ca.pem }
            - { name: ETCD_PEER_CLIENT_CERT_AUTH, value: "true" }
            # A certificate cannot list the changing addresses from which the pods connect.
            - { name: ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION, value: "true" }
          # A starting member answers after it has opened its store and has applied its log.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 360
          # /livez needs no quorum, so that the loss of a majority does not restart the others.
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 3
          # There is no CPU limit, because throttling delays heartbeats.
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/kvstore }
            - { name: tls, mountPath: /etc/kvstore, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tls, secret: { secretName: kvstore-tls } }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
