# The output of journalctl -o json, and shippers that keep its names.
name: journald
when: [{__REALTIME_TIMESTAMP: true}, {_BOOT_ID: true}, {_TRANSPORT: true}]
empty: ['4294967295']
unwrap: MESSAGE
program: [SYSLOG_IDENTIFIER, _COMM]
actor:
  # These programs log as root on behalf of others.
  - {when: {SYSLOG_IDENTIFIER: [sshd, sshd-session, sshd-auth, sudo, su, login, systemd-logind]},
    value: ''}
  - _AUDIT_LOGINUID
  - _UID
action: _AUDIT_TYPE_NAME
time: [_SOURCE_REALTIME_TIMESTAMP, __REALTIME_TIMESTAMP]
message: MESSAGE
