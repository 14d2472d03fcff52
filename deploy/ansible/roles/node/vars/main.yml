# The settings may name a file of keys that another program supplies.
quorate_is_encrypted: "{{ quorate_encryption_keys | length > 0 or quorate_settings is search('(?m)^[ [\t]*encryption[] .=]') }}"
quorate_encryption_settings: |

  [encryption]
  key_file = "/etc/quorate/keys"
