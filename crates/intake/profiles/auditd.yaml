# Records of the Linux audit system: raw or enriched, from ausearch -i, the kernel or the journal.
name: auditd
patterns:
  - ['^(?:\[[ \d.]+\] )?(?:audit: )?(?:node=\S+ )?type=(?P<type>[\w\[\]]+) (?:msg=)?audit\((?:',
    '(?P<time>\d+\.\d+)|[^)]*):\d+\) ?:?(?P<rest>.*)']
  - '^(?P<type>[A-Z][A-Z_]+) (?P<rest>(?:pid|arch)=.* auid=.*)'
  - '^(?P<type>PROCTITLE|EXECVE|CWD|PATH) (?P<rest>(?:proctitle|argc|cwd|item)=.*)'
# The single quotes of msg='...' enclose further pairs.
pairs: '([\w-]+(?:\[\d+\])?)=(?:"([^"]*)"|([^\s''\x1d]*))'
# The kernel writes a text in hexadecimal if it has a space, a quote or a control character.
# ausearch -i has decoded it already, and a number such as `a1=10` then stands for itself.
decode:
  - when: [{time: true}, {$text: {pattern: '^[A-Z]'}}]
    names: ['^(?:proctitle|cmd|comm|ocomm|exe|cwd|name|path|dir|file|watch|key|acct|grp|new_group|',
      'data|device|vm|root_dir)$']
    as: hex
  # In other records, these are the numbers that were passed to a system call.
  - when: [{type: [EXECVE, '1309'], time: true}, {$text: {pattern: '^EXECVE '}}]
    names: '^a\d+(?:\[\d+\])?$'
    as: hex
empty: ['?', '4294967295', '-1', unset, (unknown), (unknown user), (invalid user), (none), (null)]
actor:
  # At a sign-in, the account signs in, and `uid` is the daemon's. A name that has only hexadecimal
  # digits may still be encoded.
  - when: &signs_in {type: [USER_AUTH, USER_ACCT, USER_LOGIN, USER_ERR, CRED_ACQ, '1100', '1101',
      '1103', '1109', '1112'], auid: false}
    path: acct
    pattern: '^.*[^0-9A-F].*$'
  - {when: *signs_in, value: ''}
  # The login uid stays the same across su and sudo.
  - [AUID, auid]
  - {when: {type: {pattern: '^(CRYPTO_|LOGIN$|CRED_|USER_(START|END))'}}, value: ''}
  - [UID, uid]
action: type
result:
  - {when: {success: 'no', exit: ['-13', '-1']}, value: denied}
  - {path: success, map: {'yes': success, 'no': failure}}
  - {path: res, map: {success: success, '1': success, 'yes': success, failed: failure,
    '0': failure, 'no': failure}}
  - {when: {permissive: '1'}, value: ''}
  - {path: rest, pattern: '^ *(?:avc: +denied|apparmor="DENIED")', value: denied}
  # These records are details of a system call, whose own record has the result.
  - when: {type: [PATH, CWD, EXECVE, PROCTITLE, SOCKADDR, BPRM_FCAPS, EOE, '1302', '1306', '1307',
      '1309', '1320', '1321', '1327']}
    value: ''
target:
  - {when: {type: {pattern: '^(ADD|DEL)_|^USER_(CHAUTHTOK|MGMT)'}}, path: [acct, ID, id]}
  - {when: {type: PATH}, path: rest, pattern: '\bname="([^"]+)"'}
  - unit
  - {path: rest, pattern: '\bexe="([^"]+)"'}
address: [addr, {value: ''}]
time: time
message: $text
