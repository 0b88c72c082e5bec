# For a chart that depends on this one (`condition: creto-crds.enabled`). The chart itself does not
# read it.
enabled: true

rbac:
  # ClusterRoles that aggregate access to CretoClusters and CretoBackups into the built-in admin,
  # edit and view roles.
  create: true
