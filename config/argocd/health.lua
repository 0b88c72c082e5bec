-- The health of a CretoCluster for Argo CD: `resource.customizations.health.cretoai.io_CretoCluster`
-- of the ConfigMap argocd-cm.
local status = obj.status or {}
local conditions = {}
for _, condition in ipairs(status.conditions or {}) do
  conditions[condition.type] = condition
end

local function is(kind, wanted)
  return conditions[kind] ~= nil and conditions[kind].status == wanted
end

local function health(word, kind)
  return { status = word, message = conditions[kind].message }
end

-- A standby has no condition Ready while it waits.
local is_current = status.observedGeneration == obj.metadata.generation
if is_current and conditions.Progressing ~= nil and conditions.Progressing.reason == "Standby" then
  if is("Degraded", "True") then return health("Degraded", "Degraded") end
  return health("Healthy", "Progressing")
end
-- Nor has a hibernated cluster.
if is_current and conditions.Ready == nil and is("Hibernated", "True") then
  if is("Degraded", "True") then return health("Degraded", "Degraded") end
  return health("Healthy", "Hibernated")
end
if conditions.Ready == nil or not is_current then
  return { status = "Progressing", message = "waits until the operator has seen the spec" }
end
if conditions.Ready.reason == "WaitingForArchive" and not is("Stalled", "True") then
  return health("Progressing", "Ready")
end
if conditions.Ready.reason == "Hibernating" then return health("Progressing", "Ready") end
-- A new ledger takes no write until somebody has saved its recovery file, which the message says.
if conditions.Ready.reason == "KeyNotSaved" then return health("Progressing", "Ready") end
if status.bootstrapped and is("Ready", "False") then return health("Degraded", "Ready") end
-- Before Unknown, for which a sync would wait for ever.
if is("Stalled", "True") then return health("Degraded", "Stalled") end
if is("Ready", "Unknown") then return health("Unknown", "Ready") end
if is("Paused", "True") then return health("Suspended", "Paused") end
if is("Reconciling", "True") then return health("Progressing", "Reconciling") end
if is("Degraded", "True") then return health("Degraded", "Degraded") end
return health("Healthy", "Ready")
