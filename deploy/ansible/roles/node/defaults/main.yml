quorate_settings: ""
quorate_allow_downgrade: false
quorate_admin_host: "{{ ansible_play_hosts_all | first }}"
quorate_encryption_keys: []
# An encrypted data directory cannot hold a context, whose key is not encrypted.
quorate_context: "{{ '/root/quorate' if quorate_is_encrypted else '/var/lib/quorate/operator' }}/context.toml"
