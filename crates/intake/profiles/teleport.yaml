# The audit log. An event with an action or a verb of its own, such as a copy or a request to
# Kubernetes, shows that one, and also matches its name.
name: teleport
when: {ei: true, event: true, code: true}
actor: user
action: [[action, verb, operation, type, event], {path: event, also: true}]
result:
  - {path: success, map: {'true': success, 'false': failure}}
  - [outcome, result, status]
target: [target, resource, server_hostname]
address: [addr.remote, client_ip, remote_addr]
time: time
