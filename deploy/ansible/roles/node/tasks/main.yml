- name: One node after the other
  ansible.builtin.assert:
    that: ansible_play_batch | length == 1
    fail_msg: "Nodes must not restart together: set `serial: 1` for this play."
    quiet: true

- name: Bring the package
  ansible.builtin.copy:
    src: "{{ quorate_package }}"
    dest: /var/cache/quorate.deb
    mode: "0644"
  when: quorate_package is defined
  register: package

- name: Install the package
  ansible.builtin.include_tasks: install.yml
  # A dry run has not brought it.
  when: quorate_package is defined and not (ansible_check_mode and package is changed)

- name: Look whether the machine belongs to a cluster
  ansible.builtin.stat: { path: /var/lib/quorate/node.json }
  register: member

- name: Leave a machine that is still empty after a dry run
  ansible.builtin.meta: end_host
  when: ansible_check_mode and not member.stat.exists

- name: Look whether its data directory is encrypted
  ansible.builtin.stat: { path: /var/lib/quorate/KEYS }
  register: quorate_wrapped_key

- name: Leave a data directory in its form
  ansible.builtin.assert:
    that: quorate_wrapped_key.stat.exists == quorate_is_encrypted | bool
    fail_msg: >-
      The data directory of {{ inventory_hostname }} is {{ 'encrypted' if quorate_wrapped_key.stat.exists else 'not encrypted' }}, and that cannot change.
      {{ 'Set' if quorate_wrapped_key.stat.exists else 'Replace the node, or unset' }} `quorate_encryption_keys` for this host.
    quiet: true
  when: member.stat.exists

- name: Give the node its keys
  ansible.builtin.include_tasks: keys.yml
  when: quorate_encryption_keys | length > 0

- name: Write the settings
  ansible.builtin.copy:
    content: "{{ quorate_settings }}{{ quorate_encryption_settings if quorate_encryption_keys else '' }}"
    dest: /etc/quorate/node.toml
    mode: "0644"
    validate: quorate check %s
  notify: "{{ ['Restart the node'] if member.stat.exists else [] }}"

- name: Begin or join the cluster
  ansible.builtin.include_tasks: join.yml
  when: not member.stat.exists

- name: Start the node
  ansible.builtin.service: { name: quorate, enabled: true, state: started }

- name: Restart it if its settings have changed
  ansible.builtin.meta: flush_handlers

# The node notices the new file by itself.
- name: Wait until the node has changed its keys
  ansible.builtin.stat: { path: /var/lib/quorate/KEYS }
  register: quorate_rewrapped_key
  until: quorate_rewrapped_key.stat.checksum != quorate_wrapped_key.stat.checksum
  retries: 60
  delay: 1
  when:
    - member.stat.exists and quorate_encryption_keys | length > 0 and not ansible_check_mode
    - quorate_present_keys.stdout != ''
    - quorate_encryption_keys | map('trim') | symmetric_difference(quorate_present_keys.stdout_lines) | length > 0

- name: Wait until all nodes are well, before the next one may restart
  ansible.builtin.command: "quoratectl --context {{ quorate_context }} --output json cluster status"
  delegate_to: "{{ quorate_admin_host }}"
  register: status
  until: status.rc == 0 and (status.stdout | from_json).leader and (status.stdout | from_json).nodes | rejectattr('reachable') | length == 0
  retries: 60
  delay: 1
  changed_when: false
  check_mode: false
