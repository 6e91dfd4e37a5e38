# Two Jobs that deploy a release with `raftyard switch`. Enable them in kustomization.yaml.
# They use the Service machine-members, because the Service machine has only ready pods.
# The check needs memory and /tmp for a copy of the data.
---
# Runs before the rolling update. It checks the program, and begins a switch if the label is new.
apiVersion: batch/v1
kind: Job
metadata:
  name: machine-begin
  labels:
    raftyard/step: begin
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation
    argocd.argoproj.io/hook: PreSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  backoffLimit: 0
  # An evicted pod is replaced, because the command can be repeated.
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{ type: DisruptionTarget, status: "True" }]
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: switch
          image: machine
          command: [raftyard, switch]
          args: ["--machine=$(MACHINE)", --timeout=30, --allow-down]
          env:
            - name: MACHINE
              value: set by kustomization.yaml
            - name: RAFTYARD_ENDPOINTS
              value: machine-0.machine-members:8001,machine-1.machine-members:8001,machine-2.machine-members:8001
            - name: RAFTYARD_SECRET
              valueFrom:
                secretKeyRef: { name: machine, key: secret }
          resources:
            requests: { cpu: 100m, memory: 512Mi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
---
# Runs beside the rolling update, and waits for the switch or aborts it. A hook after the update
# would never see a failure, because the update then stalls.
apiVersion: batch/v1
kind: Job
metadata:
  name: machine-wait
  labels:
    raftyard/step: wait
  annotations:
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  backoffLimit: 0
  # An evicted pod is replaced, because the command can be repeated.
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{ type: DisruptionTarget, status: "True" }]
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: switch
          image: machine
          command: [raftyard, switch]
          # The controller restarts the members, so the deploy command is `true`. --wait must outlast
          # the restarts and trials of a majority, and the migrations.
          args: ["--machine=$(MACHINE)", --timeout=30, --allow-down, --wait=600, --, "true"]
          env:
            - name: MACHINE
              value: set by kustomization.yaml
            - name: RAFTYARD_ENDPOINTS
              value: machine-0.machine-members:8001,machine-1.machine-members:8001,machine-2.machine-members:8001
            - name: RAFTYARD_SECRET
              valueFrom:
                secretKeyRef: { name: machine, key: secret }
          resources:
            requests: { cpu: 100m, memory: 512Mi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
