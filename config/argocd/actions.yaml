# Actions that Argo CD offers for a CretoCluster:
# `resource.customizations.actions.cretoai.io_CretoCluster` of the ConfigMap argocd-cm.
discovery.lua: |
  local paused = obj.spec.paused == true
  return {
    ["pause"] = { disabled = paused },
    ["resume"] = { disabled = not paused },
    ["rotate-keys"] = { disabled = paused },
    ["back-up"] = { disabled = paused or obj.spec.hibernate == true or obj.spec.backup == nil },
  }
definitions:
  - name: pause
    action.lua: |
      obj.spec.paused = true
      return obj
  - name: resume
    action.lua: |
      obj.spec.paused = false
      return obj
  # New keys for all validators, one after the other.
  - name: rotate-keys
    action.lua: |
      local os = require("os")
      obj.spec.keys = obj.spec.keys or {}
      obj.spec.keys.rotation = obj.spec.keys.rotation or {}
      obj.spec.keys.rotation.requestedAt = os.date("!%Y-%m-%dT%H:%M:%SZ")
      obj.spec.keys.rotation.pods = nil
      return obj
  - name: back-up
    action.lua: |
      local os = require("os")
      local cluster = obj.metadata
      local backup = {
        apiVersion = "cretoai.io/v1alpha1",
        kind = "CretoBackup",
        metadata = { name = cluster.name .. "-" .. os.time(), namespace = cluster.namespace },
        spec = { cluster = cluster.name },
      }
      return { { operation = "create", resource = backup } }
