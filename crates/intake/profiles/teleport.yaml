# The audit log. An event with an action or a verb of its own, such as a copy or a request to
# Kubernetes, shows that one, and also matches its name.
name: teleport
events: events
when: {ei: true, event: true, code: true}
actor:
  # The user of an access request has asked for it, and somebody else decides.
  - {when: {event: access_request.review}, path: reviewer}
  - {when: {event: access_request.update}, path: updated_by}
  - [user, updated_by]
  - [identity.user, bot_name]
action:
  - when: {event: sftp}
    path: action
    map: {'1': open, '2': close, '3': read, '4': write, '5': lstat, '6': fstat, '7': setstat,
      '8': fsetstat, '9': opendir, '10': readdir, '11': remove, '12': mkdir, '13': rmdir,
      '14': realpath, '15': stat, '16': rename, '17': readlink, '18': symlink, '19': link}
  - {path: [action, verb, operation, type], pattern: '^\D.*'}
  - event
  - {path: event, also: true}
result:
  - {when: {event: {pattern: '[._](?:denied|rejected|disallowed)$'}}, value: denied}
  - {when: {event: session.network, action: 1}, value: denied}
  # A wrong password is a failure, although its error may say the same.
  - when: {event: {pattern: '^(?:auth|sftp|scp|exec|port)$|session'}}
    path: error
    pattern: '(?i)(?:access|permission) (?:to .* )?denied'
    value: denied
  - path: [response_code, status_code]
    map: {'401': denied, '403': denied, '4*': failure, '5*': failure}
  - {path: success, map: {'true': success, 'false': failure}}
  - [outcome, result, status]
  # The last letter of a code says error, warning or information. The failure of an operation has a
  # code of its own, so the plain one means that it took place.
  - {when: [{code: {pattern: 'E$'}}, {error: true}], value: failure}
  - {when: {event: {pattern: '[._]fail(?:ed|ure)$'}}, value: failure}
  - {when: {code: {pattern: 'I$'}}, value: success}
target: [target, resource, server_hostname]
address: [addr.remote, client_ip, remote_addr]
time: time
