# The output of journalctl -o json, and shippers that keep its names.
name: journald
when: [{__REALTIME_TIMESTAMP: true}, {_BOOT_ID: true}, {_TRANSPORT: true}]
empty: ['4294967295']
# A value with a control character or with invalid UTF-8 is an array of bytes.
decode: {names: '.', as: bytes}
unwrap: [MESSAGE, message]
program: [SYSLOG_IDENTIFIER, _COMM]
actor:
  # These programs log as root on behalf of others.
  - {when: {SYSLOG_IDENTIFIER: [sshd, sshd-session, sshd-auth, sudo, su, doas, login,
    systemd-logind]}, value: ''}
  # So do container runtimes and PAM. A record of the audit system names its own actor.
  - when:
      - {CONTAINER_NAME: true}
      - {MESSAGE: {pattern: '^pam_\w+\('}, _AUDIT_LOGINUID: false}
      - {_TRANSPORT: audit, MESSAGE: {pattern: '^[A-Z][A-Z_]+ (?:pid|arch)=.* auid='}}
    value: ''
  - _AUDIT_LOGINUID
  - _UID
action:
  - _AUDIT_TYPE_NAME
  # `type` is a shipper's label, and a message in JSON names its own actor and action.
  - {when: [{type: true, action: false}, {MESSAGE: {pattern: '^\{'}}], value: ''}
time: [_SOURCE_REALTIME_TIMESTAMP, __REALTIME_TIMESTAMP]
message: MESSAGE
