# No task here may print a key: not with --diff, not with -vvv, and not when it fails.
- name: Check the form of the keys
  ansible.builtin.assert:
    that:
      - quorate_encryption_keys is not string
      - quorate_encryption_keys | map('string') | map('trim') | reject('match', '[A-Za-z0-9+/]{43}=$') | length == 0
    fail_msg: "`quorate_encryption_keys` must be a list of keys, each as `openssl rand -base64 32` prints it."
    quiet: true

- name: Read the present keys
  ansible.builtin.command: sh -c '[ ! -e /etc/quorate/keys ] || cat /etc/quorate/keys'
  register: quorate_present_keys
  changed_when: false
  check_mode: false
  no_log: true

# The file may be the last copy of the keys that open the data directory.
- name: Keep a key that opens the data directory
  ansible.builtin.assert:
    that: quorate_encryption_keys | map('trim') | intersect(quorate_present_keys.stdout_lines) | length > 0
    fail_msg: >-
      `quorate_encryption_keys` has none of the keys in /etc/quorate/keys on {{ inventory_hostname }}. To rotate, add the new key and run the playbook.
      Then remove the old key and run it again.
    quiet: true
  when: member.stat.exists and quorate_present_keys.stdout != ''

- name: Write the keys
  ansible.builtin.copy:
    content: "{{ quorate_encryption_keys | map('trim') | unique | join('\n') }}\n"
    dest: /etc/quorate/keys
    owner: root
    group: quorate
    mode: "0640"
  diff: false
  no_log: true
