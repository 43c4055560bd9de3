# Brings the hosts of a Hearth cluster in line with the directory above this one. `nsctl cluster apply` writes this file anew,
# and runs it. It also works from your own Ansible, with --inventory inventory.yml; end with `nsctl cluster verify` then.
#
# nsctl on this machine makes the plan, and tells whether a node may stop and whether it is back. The variables are:
#   hearth_program              the full path of a hearthd or a Debian package, for each host that has another
#   hearth_may_remove           the peer addresses of the members that may be removed, such as ["gamma:9092"]
#   hearth_rejoin               true for --rejoin
#   hearth_renew_certificates   true for --renew-certificates
#   hearth_timeout              the seconds that a node has to return

- name: Check all hosts, and make the plan
  hosts: hearth_nodes
  gather_facts: false
  strategy: ansible.builtin.linear
  become: &become "{{ 'uid=0;' not in hearth_login.stdout | default('') }}"
  vars: &variables
    ansible_pipelining: true
    hearth_place: "{{ hearth_dir | default(playbook_dir | dirname) }}"
    hearth_seconds: "{{ hearth_timeout | default(60) }}"
    hearth_step: ["{{ hearth_nsctl }}", cluster, playbook-step, "{{ hearth_place }}", --output, json]
    hearth_wait: ["{{ hearth_nsctl }}", cluster, wait, "{{ hearth_place }}", "{{ inventory_hostname }}", "--timeout={{ hearth_seconds }}"]
    hearth_offer: "{{ hearth_program | default('', true) or hearth_own_program }}"
    hearth_change: "{{ hearth_plan.changes[inventory_hostname] }}"
  tasks:
    # nsctl judges each result, also the failures.
    - name: Look at the host
      check_mode: false
      ignore_errors: true # noqa: ignore-errors
      ignore_unreachable: true
      block:
        - name: Log in
          ansible.builtin.raw: sh -c 'echo "uid=$(id -u);" && command -v python3'
          become: false
          changed_when: false
          register: hearth_login

        - name: Inspect the host
          ansible.builtin.command:
            argv: [python3, "-", inspect, "{{ hearth_questions | string }}"]
            stdin: "{{ lookup('ansible.builtin.file', 'apply/host_facts.py') }}"
          when: hearth_login.rc | default(1) == 0
          changed_when: false
          register: hearth_inspection

        - name: Send the program for a trial
          ansible.builtin.copy:
            src: "{{ hearth_offer }}"
            dest: /var/cache/hearth-trial.deb
            mode: "0700"
          when:
            - hearth_inspection.rc | default(1) == 0 and 'has_left' not in hearth_questions | string
            - hearth_offer | default('', true) != ''
            - hearth_program | default('', true) != '' or (hearth_inspection.stdout | from_json).installed is none
          changed_when: false
          diff: false
          register: hearth_upload

        - name: Try the program, and delete it
          ansible.builtin.command:
            argv: [python3, "-", try, /var/cache/hearth-trial.deb]
            stdin: "{{ lookup('ansible.builtin.file', 'apply/host_facts.py') }}"
          when: hearth_upload.dest is defined
          changed_when: false
          register: hearth_trial

    - name: Collect the results
      ansible.builtin.set_fact:
        hearth_visit:
          login: "{{ hearth_login }}"
          inspection: "{{ hearth_inspection }}"
          trial: "{{ hearth_upload if hearth_trial is skipped else hearth_trial }}"

    - name: Make the plan
      run_once: true # noqa: run-once[task]
      become: false
      block:
        - name: Check the hosts, and update the directories
          ansible.builtin.command:
            argv: "{{ hearth_step }}"
            stdin: "{{ {'plan': hearth_choices} | to_json }}"
          vars:
            hearth_choices:
              visits: "{{ dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'hearth_visit'))) }}"
              is_dry: "{{ ansible_check_mode }}"
              has_program: "{{ hearth_program | default('', true) != '' }}"
              may_remove: "{{ hearth_may_remove | default([]) }}"
              rejoin: "{{ hearth_rejoin | default(false) | bool }}"
              renew_certificates: "{{ hearth_renew_certificates | default(false) | bool }}"
          delegate_to: localhost
          check_mode: false
          changed_when: false
          register: hearth_planned

        - name: Keep the plan
          ansible.builtin.set_fact:
            hearth_plan: "{{ hearth_planned.stdout | from_json }}"

        - name: Show the plan
          ansible.builtin.debug:
            msg: "{{ hearth_plan.lines }}"

        - name: Give each host its turn
          ansible.builtin.add_host:
            name: "{{ item.1 }}"
            groups: "{{ item.0.key }}"
          loop: "{{ hearth_plan.groups | dict2items | subelements('value') }}"
          when: not ansible_check_mode
          changed_when: false

- name: Copy the files that need no restart, one host at a time
  hosts: hearth_copy
  gather_facts: false
  serial: 1
  become: *become
  vars: *variables
  tasks:
    - name: Change the host
      ansible.builtin.import_tasks: apply/change.yml

- name: Start the nodes that do not serve, all at once
  hosts: hearth_start
  gather_facts: false
  strategy: ansible.builtin.linear
  become: *become
  vars: *variables
  tasks:
    - name: Remove the members that have lost their data
      ansible.builtin.command:
        argv: "{{ hearth_step }}"
        stdin: "{{ {'members': {'remove': hearth_plan.lost, 'seconds': 0}} | to_json }}"
      when: hearth_plan.lost | length > 0
      delegate_to: localhost
      become: false
      run_once: true # noqa: run-once[task]
      changed_when: true

    - name: Change the host
      ansible.builtin.import_tasks: apply/change.yml

    - &stop
      name: Stop if a host has failed
      ansible.builtin.fail:
        msg: ""
      when: ansible_play_hosts | length < ansible_play_hosts_all | length

- name: Change the members
  hosts: hearth_nodes
  gather_facts: false
  strategy: ansible.builtin.linear
  vars: *variables
  tasks:
    - name: Remove the members that have left, and wait for the votes of new ones
      ansible.builtin.command:
        argv: "{{ hearth_step }}"
        stdin: "{{ {'members': {'remove': hearth_plan.left, 'seconds': hearth_seconds | int}} | to_json }}"
      when: hearth_plan.left | length > 0 or hearth_plan.groups.hearth_start | length > 0
      delegate_to: localhost
      become: false
      run_once: true # noqa: run-once[task]
      changed_when: hearth_plan.left | length > 0
      vars:
        hearth_says: "cluster: the members are as planned"

- name: End the nodes that have left
  hosts: hearth_retire
  gather_facts: false
  become: *become
  vars: *variables
  tasks:
    - name: Stop and disable the service
      ansible.builtin.systemd:
        name: hearthd
        state: stopped
        enabled: false
      ignore_errors: true # noqa: ignore-errors
      ignore_unreachable: true
      vars:
        hearth_says: "{host}: stopped and disabled hearthd"

- name: Let keepalived move the floating address
  hosts: hearth_floating
  gather_facts: false
  strategy: ansible.builtin.linear
  become: *become
  vars: *variables
  tasks:
    - name: Install keepalived
      ansible.builtin.package:
        name: keepalived
        state: present
        update_cache: true
      when: hearth_change.lacks_keepalived
      vars:
        hearth_says: "{host}: installed keepalived"
        hearth_cure: install keepalived there yourself, and run the command again

    - name: Copy keepalived.conf
      ansible.builtin.copy:
        src: "{{ hearth_place }}/{{ inventory_hostname }}/keepalived.conf"
        dest: /etc/keepalived/keepalived.conf
        mode: "0644"
        owner: root
        backup: true
        validate: /usr/sbin/keepalived --config-test --use-file %s

    - name: Start keepalived, or let it read the file
      ansible.builtin.systemd:
        name: keepalived
        state: reloaded
        enabled: true
      vars:
        hearth_says: "{host}: keepalived has its file, and runs"

    - *stop

- name: Restart one node at a time
  hosts: hearth_restart
  gather_facts: false
  serial: 1
  become: *become
  vars: *variables
  tasks:
    - name: Wait until the cluster can do without the node
      ansible.builtin.command:
        argv: "{{ hearth_wait + ['--may-stop'] }}"
      delegate_to: localhost
      become: false
      changed_when: false

    - name: Change the host
      ansible.builtin.import_tasks: apply/change.yml

- name: Stop keepalived where the floating address no longer belongs
  hosts: hearth_no_longer_floating
  gather_facts: false
  become: *become
  vars: *variables
  tasks:
    - name: Stop and disable keepalived
      ansible.builtin.systemd:
        name: keepalived
        state: stopped
        enabled: false
      vars:
        hearth_says: "{host}: stopped and disabled keepalived"
