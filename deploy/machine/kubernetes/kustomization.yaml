# kubectl apply --kustomize deploy/machine/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [services.yaml, statefulset.yaml]
# For scheduled backups on a second volume:
# patches: [{ path: backups.yaml, target: { kind: StatefulSet } }]
images:
  # Set the name and tag of your image, which has Raftyard and your machine.
  - name: machine
    newName: localhost/machine
    newTag: local
