# Three members of one group. docs/library/KUBERNETES.md describes the founding and the replacement of a member.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: machine
spec:
  serviceName: machine-members
  replicas: 3
  # No member of a new group is ready before all of them run.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: machine
  template:
    metadata:
      labels:
        app.kubernetes.io/name: machine
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A clean stop writes a snapshot, which takes long for a large state.
      terminationGracePeriodSeconds: 300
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
              app.kubernetes.io/name: machine
      containers:
        - name: member
          image: machine
          workingDir: /var/lib/raftyard
          command:
            - sh
            - -ec
            - |
              # An empty volume gets the pod's name only while the group is founded. At any other
              # time it joins under a new name, and replaces the member that has lost its data.
              if [ ! -e data/identity.json ]; then
                if [ "$FOUND" = yes ]; then echo "$POD"; else echo "$POD-$(date +%s)"; fi > name
                sync name .
              fi
              read -r name < name
              if [ "$name" = "$POD" ]; then
                set -- --initial-cluster "$FOUNDERS"
              else
                set -- --initial-cluster "$name=$PEER_URL" --join "$JOIN_URL" --replace-lost
              fi
              [ "$FOUND" = yes ] || set -- "$@" --no-bootstrap
              [ "$SURVIVOR" != "$POD" ] || set -- "$@" --force-new-cluster
              [ -z "$BACKUP_DIR" ] || set -- "$@" --backup-dir "$BACKUP_DIR"
              exec raftyard serve "$MACHINE" --name "$name" --data-dir data "$@" \
                --listen-peer-urls http://0.0.0.0:7001 \
                --listen-client-urls http://0.0.0.0:8001 \
                --listen-metrics-urls http://0.0.0.0:9001
          ports:
            - { name: client, containerPort: 8001 }
            - { name: peer, containerPort: 7001 }
            - { name: metrics, containerPort: 9001 }
          env:
            - name: MACHINE
              value: statemachines:Map
            - name: RAFTYARD_SECRET
              valueFrom:
                secretKeyRef: { name: machine, key: secret }
            # This key exists only while the secret is changed.
            - name: RAFTYARD_ACCEPTED_SECRET
              valueFrom:
                secretKeyRef: { name: machine, key: accepted-secret, optional: true }
            # This ConfigMap exists only while the group is founded.
            - name: FOUND
              valueFrom:
                configMapKeyRef: { name: machine-founding, key: found, optional: true }
            # This ConfigMap exists only while one pod recovers the group from a lost majority.
            - name: SURVIVOR
              valueFrom:
                configMapKeyRef: { name: machine-recovery, key: pod, optional: true }
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: DOMAIN
              value: machine-members.$(NAMESPACE).svc
            - name: PEER_URL
              value: http://$(POD).$(DOMAIN):7001
            - name: JOIN_URL
              value: http://machine.$(NAMESPACE).svc:7001
            # Never change this list: it identifies the group.
            - name: FOUNDERS
              value: "machine-0=http://machine-0.$(DOMAIN):7001,\
                machine-1=http://machine-1.$(DOMAIN):7001,\
                machine-2=http://machine-2.$(DOMAIN):7001"
          # A starting member answers after it has loaded its state and has applied its log.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 360
          # /livez needs no majority, so that the loss of a majority does not restart the others.
          # A migration blocks the event loop: 15 minutes outlast the limits of check and trial.
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 90
          # After an aborted switch, a pod must become unready within minReadySeconds. Otherwise the
          # controller replaces a second pod. Before Kubernetes 1.34, add `successThreshold: 6`.
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # There is no CPU limit, because throttling delays heartbeats.
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/raftyard }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
