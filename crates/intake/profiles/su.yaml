# The su of util-linux, of shadow and of the BSDs. The target is the account that was asked for.
name: su
when: {$program: [su, su(pam_unix)]}
patterns:
  - {action: su, result: success, pattern: '^\(to (?P<target>\S+)\) (?P<user>\S+) on '}
  - {action: su, result: failure, pattern: '^FAILED SU \(to (?P<target>\S+)\) (?P<user>\S+) on '}
  - {action: su, result: success, pattern: '^Successful su for (?P<target>\S+) by (?P<user>\S+)'}
  - {action: su, result: failure, pattern: '^FAILED su for (?P<target>\S+) by (?P<user>\S+)'}
  - {action: su, result: success, pattern: '^(?P<user>\S+) to (?P<target>\S+) on '}
  - {action: su, result: failure, pattern: '^BAD SU (?P<user>\S+) to (?P<target>\S+) on '}
  - {action: authenticate, result: failure,
    pattern: '^(?:pam_\S+ )?authentication failure;.*? ruser=(?P<user>\S*).* user=(?P<target>\S+)'}
  - {action: session-open, result: success,
    pattern: '^(?:pam_\S+ )?session opened for user (?P<target>[^\s(]+)\S* by (?P<user>[^\s(]*)'}
  - {action: session-close, result: success,
    pattern: '^(?:pam_\S+ )?session closed for user (?P<target>[^\s(]+)'}
actor: user
action: action
result: result
target: target
address: {value: ''}
message: $text
