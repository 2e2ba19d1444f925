# Three primaries with one replica each: kubectl apply -k deploy/kubernetes
# docs/kubernetes.md explains how to supply the image, connect, set a password and add nodes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
  - network-policy.yaml
  # - backup.yaml
images:
  - name: hashslot
    newName: hashslot  # The name in your registry, such as registry.example.com/hashslot.
    # `docker build -t hashslot` gives the tag `latest`. deploy/build_image and releases also tag the image with its version.
    newTag: latest  # Use a new tag for each build: a machine never pulls a tag that it already has.
