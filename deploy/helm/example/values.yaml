# The arguments for the sidecar's templates.
# deploy/helm/majorityd/charts/majorityd-sidecar/templates/_sidecar.tpl lists all of them.
sidecar:
  image: majorityd:2.0.0-dev
