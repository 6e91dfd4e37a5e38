# A patch that gives each pod a second volume, for scheduled backups. Enable it in kustomization.yaml.
- op: add
  path: /spec/volumeClaimTemplates/-
  value:
    metadata:
      name: backups
    spec:
      # Add a storageClassName whose volumes do not fail together with those of the data.
      accessModes: [ReadWriteOnce]
      resources:
        requests: { storage: 50Gi }
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value: { name: backups, mountPath: /mnt/backups }
- op: add
  path: /spec/template/spec/containers/0/env/-
  value: { name: BACKUP_DIR, value: /mnt/backups }
