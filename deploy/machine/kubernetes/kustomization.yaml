apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# For `raftyard switch`, add jobs.yaml, and apply the files with deploy.sh or Argo CD.
resources: [services.yaml, statefulset.yaml]
# For scheduled backups on a second volume:
# patches: [{ path: backups.yaml, target: { kind: StatefulSet } }]
images:
  # Set the name and tag of your image, which has Raftyard and your machine.
  - name: machine
    newName: localhost/machine
    newTag: local
# The Jobs get the machine of the StatefulSet.
replacements:
  - source:
      kind: StatefulSet
      fieldPath: spec.template.spec.containers.0.env.[name=MACHINE].value
    targets:
      - select: { kind: Job }
        fieldPaths: ["spec.template.spec.containers.0.env.[name=MACHINE].value"]
