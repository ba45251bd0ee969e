// `make generate` writes this file from the declarations of the API's methods. Don't edit it.

/** The body of each answer, without `warnings`. `{}` stands for a parameter. */
export interface Answers {
  "GET /": { data: Array<{ name: string; subdir: string }> };
  "GET /access": { data: Array<{ name: string; subdir: string }> };
  "GET /access/acl": {
    data: Array<{
      path: string;
      type: string;
      ugid: string;
      roleid: string;
      propagate: 0 | 1;
      "kvorum-trouble"?: string;
    }>;
  };
  "PUT /access/acl": { data: null };
  "GET /access/domains": {
    data: Array<{
      realm: string;
      type: string;
      comment: string;
      default?: 0 | 1;
      tfa?: "oath";
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /access/domains": { data: null };
  "DELETE /access/domains/{}": { data: null };
  "GET /access/domains/{}": {
    data: {
      "acr-values"?: string;
      autocreate?: 0 | 1;
      base_dn?: string;
      bind_dn?: string;
      capath?: string;
      "case-sensitive"?: 0 | 1;
      cert?: string;
      certkey?: string;
      "check-connection"?: 0 | 1;
      "client-id"?: string;
      comment?: string;
      default?: 0 | 1;
      domain?: string;
      filter?: string;
      group_classes?: string;
      group_dn?: string;
      group_filter?: string;
      group_name_attr?: string;
      "groups-autocreate"?: 0 | 1;
      "groups-claim"?: string;
      "groups-overwrite"?: 0 | 1;
      "issuer-url"?: string;
      mode?: string;
      port?: number | string;
      prompt?: string;
      "query-userinfo"?: 0 | 1;
      scopes?: string;
      secure?: 0 | 1;
      server1?: string;
      server2?: string;
      sslversion?: string;
      "sync-defaults-options"?: string;
      sync_attributes?: string;
      tfa?: string;
      user_attr?: string;
      user_classes?: string;
      verify?: 0 | 1;
      type: string;
      "username-claim"?: string;
      digest?: string;
    };
  };
  "PUT /access/domains/{}": { data: null };
  "POST /access/domains/{}/sync": { data: string };
  "GET /access/groups": {
    data: Array<{
      groupid: string;
      comment?: string;
      users: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /access/groups": { data: null };
  "DELETE /access/groups/{}": { data: null };
  "PUT /access/groups/{}": { data: null };
  "GET /access/openid": { data: Array<{ subdir: string }> };
  "POST /access/openid/auth-url": { data: string };
  "POST /access/openid/login": {
    data: {
      username: string;
      ticket: string;
      CSRFPreventionToken: string;
      cap?: { [key: string]: { [key: string]: number } };
      clustername?: string;
      NeedTFA?: number;
    };
  };
  "PUT /access/password": {
    data: {
      username: string;
      ticket: string;
      CSRFPreventionToken: string;
      cap?: { [key: string]: { [key: string]: number } };
      clustername?: string;
      NeedTFA?: number;
    } | null;
  };
  "GET /access/permissions": { data: { [key: string]: { [key: string]: number } } };
  "GET /access/roles": {
    data: Array<{
      roleid: string;
      privs: string;
      special?: 0 | 1;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /access/roles": { data: null };
  "DELETE /access/roles/{}": { data: null };
  "GET /access/roles/{}": { data: { [key: string]: 0 | 1 } };
  "PUT /access/roles/{}": { data: null };
  "GET /access/tfa/{}": {
    data: Array<{
      id: string;
      type: string;
      description: string;
      created: number;
      enable: 0 | 1;
    }>;
  };
  "POST /access/tfa/{}": {
    data: {
      "kvorum-ticket"?: {
        username: string;
        ticket: string;
        CSRFPreventionToken: string;
        cap?: { [key: string]: { [key: string]: number } };
        clustername?: string;
        NeedTFA?: number;
      };
      id: string;
      challenge?: string;
      recovery?: Array<string>;
    };
  };
  "DELETE /access/tfa/{}/{}": {
    data: {
      username: string;
      ticket: string;
      CSRFPreventionToken: string;
      cap?: { [key: string]: { [key: string]: number } };
      clustername?: string;
      NeedTFA?: number;
    } | null;
  };
  "GET /access/tfa/{}/{}": {
    data: {
      id: string;
      type: string;
      description: string;
      created: number;
      enable: 0 | 1;
    };
  };
  "PUT /access/tfa/{}/{}": { data: null };
  "GET /access/ticket": { data: null };
  "POST /access/ticket": {
    data: {
      username: string;
      ticket: string;
      CSRFPreventionToken: string;
      cap?: { [key: string]: { [key: string]: number } };
      clustername?: string;
      NeedTFA?: number;
    };
  };
  "GET /access/users": {
    data: Array<{
      userid: string;
      enable: 0 | 1;
      expire: number;
      firstname?: string;
      lastname?: string;
      email?: string;
      comment?: string;
      keys?: string;
      groups?: string;
      tokens?: Array<{ tokenid: string; comment?: string; expire: number; privsep: 0 | 1 }>;
      "realm-type"?: string;
      "totp-locked"?: 0 | 1;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /access/users": { data: null };
  "DELETE /access/users/{}": { data: null };
  "PUT /access/users/{}": { data: null };
  "GET /access/users/{}/token": {
    data: Array<{ tokenid: string; comment?: string; expire: number; privsep: 0 | 1 }>;
  };
  "DELETE /access/users/{}/token/{}": { data: null };
  "GET /access/users/{}/token/{}": { data: { expire: number; privsep: 0 | 1; comment?: string } };
  "POST /access/users/{}/token/{}": {
    data: {
      "full-tokenid": string;
      value: string;
      info: { expire: number; privsep: 0 | 1; comment?: string };
    };
  };
  "PUT /access/users/{}/token/{}": { data: { expire: number; privsep: 0 | 1; comment?: string } };
  "PUT /access/users/{}/unlock-tfa": { data: 0 | 1 };
  "POST /access/vncticket": { data: null };
  "GET /cluster": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/acme": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/acme/account": { data: Array<{ name: string }> };
  "POST /cluster/acme/account": { data: string };
  "DELETE /cluster/acme/account/{}": { data: string };
  "GET /cluster/acme/account/{}": {
    data: {
      account: {
        status?: string;
        contact?: Array<string>;
        createdAt?: string;
        orders?: string;
      };
      directory: string;
      location: string;
      tos?: string;
    };
  };
  "PUT /cluster/acme/account/{}": { data: string };
  "GET /cluster/acme/challenge-schema": {
    data: Array<{
      id: string;
      name: string;
      type: string;
      schema: {
        name?: string;
        description?: string;
        fields?: { [key: string]: { description: string; type: string } };
      };
    }>;
  };
  "GET /cluster/acme/directories": { data: Array<{ name: string; url: string }> };
  "GET /cluster/acme/meta": {
    data: {
      termsOfService?: string;
      website?: string;
      caaIdentities?: Array<string>;
      externalAccountRequired?: 0 | 1;
    };
  };
  "GET /cluster/acme/plugins": {
    data: Array<{
      api?: string;
      data?: string;
      "validation-delay"?: number | string;
      nodes?: string;
      disable?: 0 | 1;
      plugin: string;
      type: "dns" | "standalone";
      digest?: string;
      "kvorum-settings"?: Array<string>;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/acme/plugins": { data: null };
  "DELETE /cluster/acme/plugins/{}": { data: null };
  "GET /cluster/acme/plugins/{}": {
    data: {
      api?: string;
      data?: string;
      "validation-delay"?: number | string;
      nodes?: string;
      disable?: 0 | 1;
      plugin: string;
      type: "dns" | "standalone";
      digest?: string;
      "kvorum-settings"?: Array<string>;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/acme/plugins/{}": { data: null };
  "GET /cluster/acme/tos": { data: string | null };
  "GET /cluster/backup": {
    data: Array<{
      vmid?: string;
      all?: 0 | 1;
      exclude?: string;
      pool?: string;
      node?: string;
      mode: string;
      storage: string;
      "second-node"?: string;
      "second-storage"?: string;
      "second-prune-backups"?: string;
      "offsite-storage"?: string;
      dumpdir?: string;
      compress?: string;
      zstd?: number | string;
      pigz?: number | string;
      bwlimit?: number | string;
      ionice?: number | string;
      lockwait?: number | string;
      stopwait?: number | string;
      script?: string;
      "notes-template"?: string;
      protected?: 0 | 1;
      "prune-backups"?: { [key: string]: number | string } | string;
      remove?: 0 | 1;
      "restore-test"?: 0 | 1;
      "restore-test-days"?: number | string;
      settings?: 0 | 1;
      maxfiles?: number | string;
      fleecing?: { [key: string]: number | string } | string;
      performance?: { [key: string]: number | string } | string;
      mailto?: string;
      mailnotification?: string;
      "notification-mode"?: string;
      quiet?: 0 | 1;
      stdexcludes?: 0 | 1;
      "exclude-path"?: Array<string>;
      tmpdir?: string;
      "pbs-change-detection-mode"?: string;
      schedule?: string;
      starttime?: string;
      dow?: string;
      enabled: 0 | 1;
      "repeat-missed"?: 0 | 1;
      stop?: 0 | 1;
      comment?: string;
      type: string;
      digest?: string;
      "next-run"?: number;
      id: string;
      "kvorum-defaults"?: { [key: string]: string };
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/backup": { data: null };
  "GET /cluster/backup-info": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/backup-info/not-backed-up": { data: Array<{ vmid: number; type: string; name?: string }> };
  "DELETE /cluster/backup/{}": { data: null };
  "GET /cluster/backup/{}": {
    data: {
      vmid?: string;
      all?: 0 | 1;
      exclude?: string;
      pool?: string;
      node?: string;
      mode: string;
      storage: string;
      "second-node"?: string;
      "second-storage"?: string;
      "second-prune-backups"?: string;
      "offsite-storage"?: string;
      dumpdir?: string;
      compress?: string;
      zstd?: number | string;
      pigz?: number | string;
      bwlimit?: number | string;
      ionice?: number | string;
      lockwait?: number | string;
      stopwait?: number | string;
      script?: string;
      "notes-template"?: string;
      protected?: 0 | 1;
      "prune-backups"?: { [key: string]: number | string } | string;
      remove?: 0 | 1;
      "restore-test"?: 0 | 1;
      "restore-test-days"?: number | string;
      settings?: 0 | 1;
      maxfiles?: number | string;
      fleecing?: { [key: string]: number | string } | string;
      performance?: { [key: string]: number | string } | string;
      mailto?: string;
      mailnotification?: string;
      "notification-mode"?: string;
      quiet?: 0 | 1;
      stdexcludes?: 0 | 1;
      "exclude-path"?: Array<string>;
      tmpdir?: string;
      "pbs-change-detection-mode"?: string;
      schedule?: string;
      starttime?: string;
      dow?: string;
      enabled: 0 | 1;
      "repeat-missed"?: 0 | 1;
      stop?: 0 | 1;
      comment?: string;
      type: string;
      digest?: string;
      "next-run"?: number;
      id: string;
      "kvorum-defaults"?: { [key: string]: string };
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/backup/{}": { data: null };
  "GET /cluster/bulk-action": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/bulk-action/guest": { data: Array<{ name: string; subdir: string }> };
  "POST /cluster/bulk-action/guest/migrate": { data: string };
  "POST /cluster/bulk-action/guest/shutdown": { data: string };
  "POST /cluster/bulk-action/guest/start": { data: string };
  "POST /cluster/bulk-action/guest/suspend": { data: string };
  "GET /cluster/ceph": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/ceph/status": {
    data: {
      fsid?: string;
      health?: {
        status: string;
        checks: {
          [key: string]: { severity: string; summary: { message: string }; muted?: 0 | 1 };
        };
      };
    };
  };
  "GET /cluster/config": { data: Array<{ name: string }> };
  "POST /cluster/config": { data: string };
  "GET /cluster/config/apiversion": { data: number };
  "GET /cluster/config/join": {
    data: {
      nodelist: Array<{
        ring0_addr?: string;
        ring1_addr?: string;
        ring2_addr?: string;
        ring3_addr?: string;
        ring4_addr?: string;
        ring5_addr?: string;
        ring6_addr?: string;
        ring7_addr?: string;
        name: string;
        nodeid: number;
        quorum_votes: number;
        pve_addr: string;
        pve_fp?: string;
      }>;
      preferred_node: string;
      totem: {
        interface: { [key: string]: { [key: string]: string } };
        [key: string]: string | { [key: string]: { [key: string]: string } };
      };
      config_digest: string;
    };
  };
  "POST /cluster/config/join": { data: string };
  "GET /cluster/config/nodes": {
    data: Array<{
      ring0_addr?: string;
      ring1_addr?: string;
      ring2_addr?: string;
      ring3_addr?: string;
      ring4_addr?: string;
      ring5_addr?: string;
      ring6_addr?: string;
      ring7_addr?: string;
      node: string;
      name: string;
      nodeid: number;
      quorum_votes: number;
    }>;
  };
  "DELETE /cluster/config/nodes/{}": { data: { warnings: Array<string> } | null };
  "POST /cluster/config/nodes/{}": {
    data: {
      corosync_authkey: string;
      corosync_conf: string;
      warnings: Array<string>;
      withdrawal?: string;
    };
  };
  "GET /cluster/config/qdevice": { data: { [key: string]: string } };
  "GET /cluster/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/firewall/aliases": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
      cidr: string;
      ipversion: number;
    }>;
  };
  "POST /cluster/firewall/aliases": { data: null };
  "DELETE /cluster/firewall/aliases/{}": { data: null };
  "GET /cluster/firewall/aliases/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
      cidr: string;
      ipversion: number;
    };
  };
  "PUT /cluster/firewall/aliases/{}": { data: null };
  "GET /cluster/firewall/groups": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      group: string;
    }>;
  };
  "POST /cluster/firewall/groups": { data: null };
  "DELETE /cluster/firewall/groups/{}": { data: null };
  "GET /cluster/firewall/groups/{}": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: number;
    }>;
  };
  "POST /cluster/firewall/groups/{}": { data: null };
  "DELETE /cluster/firewall/groups/{}/{}": { data: null };
  "GET /cluster/firewall/groups/{}/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: string;
    };
  };
  "PUT /cluster/firewall/groups/{}/{}": { data: null };
  "GET /cluster/firewall/ipset": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
    }>;
  };
  "POST /cluster/firewall/ipset": { data: null };
  "DELETE /cluster/firewall/ipset/{}": { data: null };
  "GET /cluster/firewall/ipset/{}": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      cidr: string;
      nomatch?: 0 | 1;
    }>;
  };
  "POST /cluster/firewall/ipset/{}": { data: null };
  "DELETE /cluster/firewall/ipset/{}/{}": { data: null };
  "GET /cluster/firewall/ipset/{}/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      cidr: string;
      nomatch?: 0 | 1;
    };
  };
  "PUT /cluster/firewall/ipset/{}/{}": { data: null };
  "GET /cluster/firewall/macros": { data: Array<{ macro: string; descr: string; definition: string }> };
  "GET /cluster/firewall/options": {
    data: {
      digest: string;
      policy_in?: string;
      policy_out?: string;
      enable: 0 | 1;
      policy_forward?: string;
      log_ratelimit?: string;
      ebtables?: 0 | 1;
      "kvorum-trouble"?: string;
      "kvorum-unconfirmed"?: 0 | 1;
    };
  };
  "PUT /cluster/firewall/options": { data: null };
  "GET /cluster/firewall/refs": {
    data: Array<{
      type: "alias" | "ipset";
      name: string;
      ref: string;
      scope: string;
      comment?: string;
    }>;
  };
  "GET /cluster/firewall/rules": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: number;
    }>;
  };
  "POST /cluster/firewall/rules": { data: null };
  "DELETE /cluster/firewall/rules/{}": { data: null };
  "GET /cluster/firewall/rules/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: string;
    };
  };
  "PUT /cluster/firewall/rules/{}": { data: null };
  "POST /cluster/ha/groups": { data: null };
  "DELETE /cluster/ha/groups/{}": { data: null };
  "PUT /cluster/ha/groups/{}": { data: null };
  "GET /cluster/ha/resources": {
    data: Array<{
      comment?: string;
      sid: string;
      type: string;
      state: string;
      group?: string;
      max_restart?: number | string;
      max_relocate?: number | string;
      failback?: 0 | 1;
      max_replica_age?: number | string;
      digest?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/ha/resources": {
    data: {
      warnings: Array<string>;
      warning_causes: {
        [key: string]: { code: string; values: { [key: string]: string | number } };
      };
    } | null;
  };
  "DELETE /cluster/ha/resources/{}": { data: null };
  "GET /cluster/ha/resources/{}": {
    data: {
      comment?: string;
      sid: string;
      type: string;
      state: string;
      group?: string;
      max_restart?: number | string;
      max_relocate?: number | string;
      failback?: 0 | 1;
      max_replica_age?: number | string;
      digest?: string;
    };
  };
  "PUT /cluster/ha/resources/{}": { data: null };
  "POST /cluster/ha/resources/{}/migrate": {
    data: {
      sid: string;
      "requested-node": string;
      "comigrated-resources"?: Array<string>;
      "blocking-resources"?: Array<{ sid: string; cause: string }>;
    };
  };
  "POST /cluster/ha/resources/{}/relocate": {
    data: {
      sid: string;
      "requested-node": string;
      "comigrated-resources"?: Array<string>;
      "blocking-resources"?: Array<{ sid: string; cause: string }>;
    };
  };
  "GET /cluster/ha/rules": {
    data: Array<{
      comment?: string;
      rule: string;
      type: string;
      resources?: string;
      nodes?: string;
      strict?: 0 | 1;
      affinity?: string;
      disable?: 0 | 1;
      order?: number;
      digest?: string;
      "kvorum-group"?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/ha/rules": { data: null };
  "DELETE /cluster/ha/rules/{}": { data: null };
  "GET /cluster/ha/rules/{}": {
    data: {
      comment?: string;
      rule: string;
      type: string;
      resources?: string;
      nodes?: string;
      strict?: 0 | 1;
      affinity?: string;
      disable?: 0 | 1;
      order?: number;
      digest?: string;
      "kvorum-group"?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/ha/rules/{}": { data: null };
  "GET /cluster/ha/status": { data: Array<{ name: string; subdir: string }> };
  "POST /cluster/ha/status/arm-ha": { data: null };
  "GET /cluster/ha/status/current": {
    data: Array<{
      id: string;
      type: "quorum" | "master" | "fencing" | "lrm" | "service" | "full";
      node: string;
      status: string;
      quorate?: 0 | 1;
      timestamp?: number;
      "armed-state"?: string;
      resource_mode?: string;
      sid?: string;
      state?: string;
      crm_state?: string;
      request_state?: string;
      max_restart?: number;
      max_relocate?: number;
      failback?: 0 | 1;
      comment?: string;
      "kvorum-state"?: string;
      "kvorum-watchdog"?: "active" | "standby" | "released";
      "kvorum-pauses"?: 0 | 1;
      "kvorum-paused"?: 0 | 1;
      "kvorum-trouble"?: string;
      "kvorum-error"?: string;
      "kvorum-lacks"?: string;
      "kvorum-immovable"?: string;
      "kvorum-maintenance"?: { leaving: Array<string>; staying: Array<string>; done: 0 | 1 };
      "kvorum-failover"?: { node: string; point: number; lost: number; damaged?: 0 | 1 };
      "kvorum-waits"?: { cause: string; left?: number };
      "kvorum-fencing"?: { silent?: number; left?: number; unprotected?: 1 };
      full?: { [key: string]: unknown };
    }>;
  };
  "POST /cluster/ha/status/disarm-ha": { data: null };
  "GET /cluster/jobs": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/jobs/realm-sync": {
    data: Array<{
      id: string;
      schedule?: string;
      scope?: string;
      "remove-vanished"?: string;
      "enable-new"?: 0 | 1;
      enabled: 0 | 1;
      comment?: string;
      realm?: string;
      "last-run"?: number;
      "next-run"?: number;
      "kvorum-trouble"?: string;
    }>;
  };
  "DELETE /cluster/jobs/realm-sync/{}": { data: null };
  "GET /cluster/jobs/realm-sync/{}": {
    data: {
      id: string;
      schedule?: string;
      scope?: string;
      "remove-vanished"?: string;
      "enable-new"?: 0 | 1;
      enabled: 0 | 1;
      comment?: string;
      realm?: string;
      "last-run"?: number;
      "next-run"?: number;
      "kvorum-trouble"?: string;
    };
  };
  "POST /cluster/jobs/realm-sync/{}": { data: null };
  "PUT /cluster/jobs/realm-sync/{}": { data: null };
  "GET /cluster/log": {
    data: Array<{
      id: string;
      uid: number;
      time: number;
      pri: number;
      tag: string;
      pid: number;
      node: string;
      user: string;
      msg: string;
      cause?: { code: string; values: { [key: string]: string | number } };
    }>;
  };
  "GET /cluster/mapping": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/mapping/dir": {
    data: Array<{
      id: string;
      map: Array<string>;
      description?: string;
      mdev?: 0 | 1;
      "live-migration-capable"?: 0 | 1;
      digest: string;
      checks?: Array<{ severity: "warning" | "error"; message: string }>;
      error?: Array<{ severity: "warning" | "error"; message: string }>;
      "kvorum-nodes"?: {
        [key: string]: {
          checks: Array<{ severity: "warning" | "error"; message: string }>;
          users: Array<number>;
        };
      };
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/mapping/dir": { data: null };
  "DELETE /cluster/mapping/dir/{}": { data: null };
  "GET /cluster/mapping/dir/{}": {
    data: {
      id: string;
      map: Array<string>;
      description?: string;
      mdev?: 0 | 1;
      "live-migration-capable"?: 0 | 1;
      digest: string;
      checks?: Array<{ severity: "warning" | "error"; message: string }>;
      error?: Array<{ severity: "warning" | "error"; message: string }>;
      "kvorum-nodes"?: {
        [key: string]: {
          checks: Array<{ severity: "warning" | "error"; message: string }>;
          users: Array<number>;
        };
      };
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/mapping/dir/{}": { data: null };
  "GET /cluster/mapping/pci": {
    data: Array<{
      id: string;
      map: Array<string>;
      description?: string;
      mdev?: 0 | 1;
      "live-migration-capable"?: 0 | 1;
      digest: string;
      checks?: Array<{ severity: "warning" | "error"; message: string }>;
      error?: Array<{ severity: "warning" | "error"; message: string }>;
      "kvorum-nodes"?: {
        [key: string]: {
          checks: Array<{ severity: "warning" | "error"; message: string }>;
          users: Array<number>;
        };
      };
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/mapping/pci": { data: null };
  "DELETE /cluster/mapping/pci/{}": { data: null };
  "GET /cluster/mapping/pci/{}": {
    data: {
      id: string;
      map: Array<string>;
      description?: string;
      mdev?: 0 | 1;
      "live-migration-capable"?: 0 | 1;
      digest: string;
      checks?: Array<{ severity: "warning" | "error"; message: string }>;
      error?: Array<{ severity: "warning" | "error"; message: string }>;
      "kvorum-nodes"?: {
        [key: string]: {
          checks: Array<{ severity: "warning" | "error"; message: string }>;
          users: Array<number>;
        };
      };
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/mapping/pci/{}": { data: null };
  "GET /cluster/mapping/usb": {
    data: Array<{
      id: string;
      map: Array<string>;
      description?: string;
      mdev?: 0 | 1;
      "live-migration-capable"?: 0 | 1;
      digest: string;
      checks?: Array<{ severity: "warning" | "error"; message: string }>;
      error?: Array<{ severity: "warning" | "error"; message: string }>;
      "kvorum-nodes"?: {
        [key: string]: {
          checks: Array<{ severity: "warning" | "error"; message: string }>;
          users: Array<number>;
        };
      };
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/mapping/usb": { data: null };
  "DELETE /cluster/mapping/usb/{}": { data: null };
  "GET /cluster/mapping/usb/{}": {
    data: {
      id: string;
      map: Array<string>;
      description?: string;
      mdev?: 0 | 1;
      "live-migration-capable"?: 0 | 1;
      digest: string;
      checks?: Array<{ severity: "warning" | "error"; message: string }>;
      error?: Array<{ severity: "warning" | "error"; message: string }>;
      "kvorum-nodes"?: {
        [key: string]: {
          checks: Array<{ severity: "warning" | "error"; message: string }>;
          users: Array<number>;
        };
      };
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/mapping/usb/{}": { data: null };
  "GET /cluster/metrics": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/metrics/export": {
    data: {
      data: Array<{
        id: string;
        metric: string;
        timestamp: number;
        type: "gauge" | "counter" | "derive";
        value: number;
      }>;
    };
  };
  "GET /cluster/metrics/server": {
    data: Array<{
      server?: string;
      port?: number | string;
      disable?: 0 | 1;
      mtu?: number | string;
      timeout?: number | string;
      "otel-protocol"?: string;
      "otel-path"?: string;
      "otel-resource-attributes"?: string;
      "otel-compression"?: string;
      "otel-timeout"?: number | string;
      "otel-max-body-size"?: number | string;
      "otel-verify-ssl"?: 0 | 1;
      proto?: string;
      path?: string;
      influxdbproto?: string;
      organization?: string;
      bucket?: string;
      "api-path-prefix"?: string;
      "max-body-size"?: number | string;
      "verify-certificate"?: 0 | 1;
      id: string;
      type: "graphite" | "influxdb" | "opentelemetry";
      digest?: string;
      "kvorum-has-secret"?: 0 | 1;
      "kvorum-trouble"?: string;
    }>;
  };
  "DELETE /cluster/metrics/server/{}": { data: null };
  "GET /cluster/metrics/server/{}": {
    data: {
      server?: string;
      port?: number | string;
      disable?: 0 | 1;
      mtu?: number | string;
      timeout?: number | string;
      "otel-protocol"?: string;
      "otel-path"?: string;
      "otel-resource-attributes"?: string;
      "otel-compression"?: string;
      "otel-timeout"?: number | string;
      "otel-max-body-size"?: number | string;
      "otel-verify-ssl"?: 0 | 1;
      proto?: string;
      path?: string;
      influxdbproto?: string;
      organization?: string;
      bucket?: string;
      "api-path-prefix"?: string;
      "max-body-size"?: number | string;
      "verify-certificate"?: 0 | 1;
      id: string;
      type: "graphite" | "influxdb" | "opentelemetry";
      digest?: string;
      "kvorum-has-secret"?: 0 | 1;
      "kvorum-trouble"?: string;
    };
  };
  "POST /cluster/metrics/server/{}": { data: null };
  "PUT /cluster/metrics/server/{}": { data: null };
  "GET /cluster/nextid": { data: string };
  "GET /cluster/notifications": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/notifications/endpoints": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/notifications/endpoints/gotify": {
    data: Array<{
      name: string;
      comment?: string;
      disable?: 0 | 1;
      server?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/notifications/endpoints/gotify": { data: null };
  "DELETE /cluster/notifications/endpoints/gotify/{}": { data: null };
  "GET /cluster/notifications/endpoints/gotify/{}": {
    data: {
      name: string;
      comment?: string;
      disable?: 0 | 1;
      server?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/notifications/endpoints/gotify/{}": { data: null };
  "GET /cluster/notifications/endpoints/sendmail": {
    data: Array<{
      name: string;
      comment?: string;
      disable?: 0 | 1;
      author?: string;
      mailto?: Array<string>;
      "mailto-user"?: Array<string>;
      "from-address"?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/notifications/endpoints/sendmail": { data: null };
  "DELETE /cluster/notifications/endpoints/sendmail/{}": { data: null };
  "GET /cluster/notifications/endpoints/sendmail/{}": {
    data: {
      name: string;
      comment?: string;
      disable?: 0 | 1;
      author?: string;
      mailto?: Array<string>;
      "mailto-user"?: Array<string>;
      "from-address"?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/notifications/endpoints/sendmail/{}": { data: null };
  "GET /cluster/notifications/endpoints/smtp": {
    data: Array<{
      name: string;
      comment?: string;
      disable?: 0 | 1;
      author?: string;
      mailto?: Array<string>;
      "mailto-user"?: Array<string>;
      mode?: string;
      username?: string;
      port?: number | string;
      server?: string;
      "from-address"?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/notifications/endpoints/smtp": { data: null };
  "DELETE /cluster/notifications/endpoints/smtp/{}": { data: null };
  "GET /cluster/notifications/endpoints/smtp/{}": {
    data: {
      name: string;
      comment?: string;
      disable?: 0 | 1;
      author?: string;
      mailto?: Array<string>;
      "mailto-user"?: Array<string>;
      mode?: string;
      username?: string;
      port?: number | string;
      server?: string;
      "from-address"?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/notifications/endpoints/smtp/{}": { data: null };
  "GET /cluster/notifications/endpoints/webhook": {
    data: Array<{
      name: string;
      comment?: string;
      disable?: 0 | 1;
      header?: Array<string>;
      body?: string;
      secret?: Array<string>;
      method?: string;
      url?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-preset"?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/notifications/endpoints/webhook": { data: null };
  "DELETE /cluster/notifications/endpoints/webhook/{}": { data: null };
  "GET /cluster/notifications/endpoints/webhook/{}": {
    data: {
      name: string;
      comment?: string;
      disable?: 0 | 1;
      header?: Array<string>;
      body?: string;
      secret?: Array<string>;
      method?: string;
      url?: string;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-preset"?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/notifications/endpoints/webhook/{}": { data: null };
  "GET /cluster/notifications/matchers": {
    data: Array<{
      name: string;
      comment?: string;
      disable?: 0 | 1;
      "match-severity"?: Array<string>;
      "match-field"?: Array<string>;
      "match-calendar"?: Array<string>;
      mode?: string;
      "invert-match"?: 0 | 1;
      target?: Array<string>;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/notifications/matchers": { data: null };
  "DELETE /cluster/notifications/matchers/{}": { data: null };
  "GET /cluster/notifications/matchers/{}": {
    data: {
      name: string;
      comment?: string;
      disable?: 0 | 1;
      "match-severity"?: Array<string>;
      "match-field"?: Array<string>;
      "match-calendar"?: Array<string>;
      mode?: string;
      "invert-match"?: 0 | 1;
      target?: Array<string>;
      origin?: "user-created" | "builtin" | "modified-builtin";
      digest?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/notifications/matchers/{}": { data: null };
  "GET /cluster/notifications/targets": {
    data: Array<{
      name: string;
      type: "sendmail" | "smtp" | "gotify" | "webhook";
      origin: "user-created" | "builtin" | "modified-builtin";
      comment?: string;
      disable?: 0 | 1;
      "kvorum-preset"?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "GET /cluster/notifications/targets/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /cluster/notifications/targets/{}/test": { data: null };
  "GET /cluster/options": {
    data: {
      bwlimit?: string;
      "consent-text"?: string;
      console?: string;
      crs?: { [key: string]: string | 0 | 1 } | string;
      description?: string;
      email_from?: string;
      fencing?: string;
      ha?: { [key: string]: string | 0 | 1 } | string;
      http_proxy?: string;
      keyboard?: string;
      language?: string;
      mac_prefix?: string;
      max_workers?: number | string;
      migration?: { [key: string]: string | 0 | 1 } | string;
      migration_unsecure?: 0 | 1 | string;
      "next-id"?: { [key: string]: string | 0 | 1 } | string;
      notify?: { [key: string]: string | 0 | 1 } | string;
      "registered-tags"?: Array<string>;
      replication?: { [key: string]: string | 0 | 1 } | string;
      "tag-style"?: { [key: string]: string | 0 | 1 } | string;
      templates?: { [key: string]: string | 0 | 1 } | string;
      u2f?: { [key: string]: string | 0 | 1 } | string;
      "user-tag-access"?: { [key: string]: string | Array<string> } | string;
      webauthn?: { [key: string]: string | 0 | 1 } | string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/options": { data: null };
  "GET /cluster/problems": {
    data: Array<{
      code: string;
      severity: "error" | "warning" | "notice";
      object: { type: "cluster" | "node" | "storage" | "guest"; id: string };
      nodes: Array<string>;
      message: string;
      remedy: string;
      values: { [key: string]: string | number };
      reason?: { code: string; values: { [key: string]: string | number } };
      group: string;
      consequence?: 0 | 1;
      awaits?: string;
      risks_data?: 0 | 1;
      acknowledged?: { time: number; user?: string };
    }>;
  };
  "POST /cluster/problems": {
    data: Array<{
      code: string;
      severity: "error" | "warning" | "notice";
      object: { type: "cluster" | "node" | "storage" | "guest"; id: string };
      nodes: Array<string>;
      message: string;
      remedy: string;
      values: { [key: string]: string | number };
      reason?: { code: string; values: { [key: string]: string | number } };
      group: string;
      consequence?: 0 | 1;
      awaits?: string;
      risks_data?: 0 | 1;
      acknowledged?: { time: number; user?: string };
    }>;
  };
  "GET /cluster/replication": {
    data: Array<{
      id: string;
      type: string;
      target?: string;
      mode?: string;
      schedule?: string;
      rate?: number | string;
      points?: number | string;
      "prune-points"?: string;
      "boot-test"?: string;
      trim?: string;
      verify?: string;
      freeze?: 0 | 1;
      disable?: 0 | 1;
      comment?: string;
      source?: string;
      remove_job?: string;
      guest: number;
      jobnum: number;
      digest?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/replication": { data: null };
  "DELETE /cluster/replication/{}": { data: null };
  "GET /cluster/replication/{}": {
    data: {
      id: string;
      type: string;
      target?: string;
      mode?: string;
      schedule?: string;
      rate?: number | string;
      points?: number | string;
      "prune-points"?: string;
      "boot-test"?: string;
      trim?: string;
      verify?: string;
      freeze?: 0 | 1;
      disable?: 0 | 1;
      comment?: string;
      source?: string;
      remove_job?: string;
      guest: number;
      jobnum: number;
      digest?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/replication/{}": { data: null };
  "GET /cluster/resources": {
    data: Array<{
      id: string;
      type: "qemu" | "lxc";
      vmid: number;
      node: string;
      status: string;
      name?: string;
      cpu?: number;
      maxcpu?: number;
      mem?: number;
      memhost?: number;
      maxmem?: number;
      disk?: number;
      maxdisk?: number;
      uptime?: number;
      template?: number;
      netin?: number;
      netout?: number;
      diskread?: number;
      diskwrite?: number;
      tags?: string;
      lock?: string;
      pool?: string;
      hastate?: string;
      "kvorum-trouble"?: string;
      "kvorum-crashed"?: number;
      "kvorum-moving"?: number;
      "kvorum-recovered-from"?: string;
      "kvorum-ha-paused"?: number;
      "kvorum-check"?: string;
      "kvorum-check-state"?: "passing" | "starting" | "failing" | "failed" | "unreachable" | "idle";
    } | {
      "kvorum-state"?: "online" | "offline" | "unknown" | "joining" | "rebooting" | "off" | "asleep" | "returning" | "maintenance";
      "kvorum-maintenance"?: 0 | 1;
      "kvorum-away"?: "reboot" | "off" | "sleep";
      "kvorum-until"?: number;
      id: string;
      type: "node";
      node: string;
      level: string;
      status: string;
      cpu?: number;
      maxcpu?: number;
      mem?: number;
      maxmem?: number;
      disk?: number;
      maxdisk?: number;
      uptime?: number;
      ssl_fingerprint?: string;
    } | {
      id: string;
      type: "storage";
      storage: string;
      node: string;
      plugintype: string;
      content: string;
      shared: 0 | 1;
      status: string;
      disk?: number;
      maxdisk?: number;
    } | { id: string; type: "pool"; pool: string }>;
  };
  "GET /cluster/sdn": { data: Array<{ id: string }> };
  "PUT /cluster/sdn": { data: string };
  "GET /cluster/sdn/ipams": { data: Array<{ ipam: string; type: "pve" }> };
  "GET /cluster/sdn/ipams/{}": { data: { ipam: string; type: "pve" } };
  "GET /cluster/sdn/ipams/{}/status": {
    data: Array<{
      zone: string;
      vnet: string;
      subnet: string;
      ip: string;
      mac?: string;
      vmid?: string;
      hostname?: string;
      gateway?: 0 | 1;
    }>;
  };
  "DELETE /cluster/sdn/lock": { data: null };
  "POST /cluster/sdn/lock": { data: string };
  "POST /cluster/sdn/rollback": { data: null };
  "GET /cluster/sdn/vnets": {
    data: Array<{
      alias?: string;
      "isolate-ports"?: 0 | 1;
      tag?: number | string;
      vlanaware?: 0 | 1;
      "kvorum-allow"?: string;
      "kvorum-address"?: string;
      vnet: string;
      type: string;
      zone?: string;
      digest?: string;
      state?: "new" | "changed" | "deleted";
      pending?: { [key: string]: unknown };
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/sdn/vnets": { data: null };
  "DELETE /cluster/sdn/vnets/{}": { data: null };
  "GET /cluster/sdn/vnets/{}": {
    data: {
      alias?: string;
      "isolate-ports"?: 0 | 1;
      tag?: number | string;
      vlanaware?: 0 | 1;
      "kvorum-allow"?: string;
      "kvorum-address"?: string;
      vnet: string;
      type: string;
      zone?: string;
      digest?: string;
      state?: "new" | "changed" | "deleted";
      pending?: { [key: string]: unknown };
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/sdn/vnets/{}": { data: null };
  "GET /cluster/sdn/vnets/{}/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /cluster/sdn/vnets/{}/firewall/rules": { data: Array<{ [key: string]: unknown }> };
  "DELETE /cluster/sdn/vnets/{}/ips": { data: null };
  "POST /cluster/sdn/vnets/{}/ips": { data: null };
  "PUT /cluster/sdn/vnets/{}/ips": { data: null };
  "GET /cluster/sdn/vnets/{}/subnets": {
    data: Array<{
      "dhcp-dns-server"?: string;
      dnszoneprefix?: string;
      gateway?: string;
      snat?: 0 | 1;
      subnet: string;
      id: string;
      type: string;
      vnet?: string;
      zone?: string;
      cidr?: string;
      network?: string;
      mask?: string;
      "dhcp-range"?: Array<{ [key: string]: string }>;
      digest?: string;
      state?: "new" | "changed" | "deleted";
      pending?: { [key: string]: unknown };
    }>;
  };
  "POST /cluster/sdn/vnets/{}/subnets": { data: null };
  "DELETE /cluster/sdn/vnets/{}/subnets/{}": { data: null };
  "GET /cluster/sdn/vnets/{}/subnets/{}": {
    data: {
      "dhcp-dns-server"?: string;
      dnszoneprefix?: string;
      gateway?: string;
      snat?: 0 | 1;
      subnet: string;
      id: string;
      type: string;
      vnet?: string;
      zone?: string;
      cidr?: string;
      network?: string;
      mask?: string;
      "dhcp-range"?: Array<{ [key: string]: string }>;
      digest?: string;
      state?: "new" | "changed" | "deleted";
      pending?: { [key: string]: unknown };
    };
  };
  "PUT /cluster/sdn/vnets/{}/subnets/{}": { data: null };
  "GET /cluster/sdn/zones": {
    data: Array<{
      bridge?: string;
      dhcp?: string;
      dnszone?: string;
      ipam?: string;
      mtu?: number | string;
      nodes?: string;
      peers?: string;
      "vxlan-port"?: number | string;
      "kvorum-private"?: 0 | 1;
      "advertise-subnets"?: 0 | 1;
      "bridge-disable-mac-learning"?: 0 | 1;
      controller?: string;
      "disable-arp-nd-suppression"?: 0 | 1;
      dns?: string;
      "dp-id"?: number | string;
      exitnodes?: string;
      "exitnodes-local-routing"?: 0 | 1;
      "exitnodes-primary"?: string;
      fabric?: string;
      mac?: string;
      reversedns?: string;
      "rt-import"?: string;
      tag?: number | string;
      "vlan-protocol"?: string;
      "vrf-vxlan"?: number | string;
      zone: string;
      type: string;
      digest?: string;
      state?: "new" | "changed" | "deleted";
      pending?: { [key: string]: unknown };
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /cluster/sdn/zones": { data: null };
  "DELETE /cluster/sdn/zones/{}": { data: null };
  "GET /cluster/sdn/zones/{}": {
    data: {
      bridge?: string;
      dhcp?: string;
      dnszone?: string;
      ipam?: string;
      mtu?: number | string;
      nodes?: string;
      peers?: string;
      "vxlan-port"?: number | string;
      "kvorum-private"?: 0 | 1;
      "advertise-subnets"?: 0 | 1;
      "bridge-disable-mac-learning"?: 0 | 1;
      controller?: string;
      "disable-arp-nd-suppression"?: 0 | 1;
      dns?: string;
      "dp-id"?: number | string;
      exitnodes?: string;
      "exitnodes-local-routing"?: 0 | 1;
      "exitnodes-primary"?: string;
      fabric?: string;
      mac?: string;
      reversedns?: string;
      "rt-import"?: string;
      tag?: number | string;
      "vlan-protocol"?: string;
      "vrf-vxlan"?: number | string;
      zone: string;
      type: string;
      digest?: string;
      state?: "new" | "changed" | "deleted";
      pending?: { [key: string]: unknown };
      "kvorum-trouble"?: string;
    };
  };
  "PUT /cluster/sdn/zones/{}": { data: null };
  "GET /cluster/status": {
    data: Array<{
      "kvorum-awaits"?: Array<string>;
      type: "cluster" | "node";
      id: string;
      name: string;
      version?: number;
      nodes?: number;
      quorate?: 0 | 1;
      nodeid?: number;
      ip?: string;
      online?: 0 | 1;
      local?: 0 | 1;
      level?: string;
      pveversion?: string;
    }>;
  };
  "GET /cluster/tasks": {
    data: Array<{
      upid: string;
      node: string;
      pid: number;
      pstart: number;
      starttime: number;
      type: string;
      id: string;
      user: string;
      tokenid?: string;
      endtime?: number;
      status?: string;
      cause?: { code: string; values: { [key: string]: string | number } };
      downtime_ms?: number;
    }>;
  };
  "GET /kvorum": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/access": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/access/users": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/access/users/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/access/users/{}/logout": { data: null };
  "GET /kvorum/backup-jobs": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/backup-jobs/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/backup-jobs/{}/run": { data: string };
  "GET /kvorum/cluster": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/cluster/adopt": { data: string };
  "POST /kvorum/cluster/adopt": { data: string };
  "GET /kvorum/cluster/adoption-plan": {
    data: {
      missing: Array<string>;
      settings_time: number;
      guests: Array<{ vmid: number; replica_node: string; replica_time: number }>;
      borrows_votes: 0 | 1;
      others_have_quorum: 0 | 1;
      ha_works: 0 | 1;
    };
  };
  "GET /kvorum/cluster/backup-plan": {
    data: {
      storage: string;
      storages: Array<string>;
      runs: Array<{
        node: string;
        vmids: Array<number>;
        copies: { [key: string]: string };
        barred: Array<"second" | "offsite">;
      }>;
    };
  };
  "GET /kvorum/cluster/backup-proposals": {
    data: {
      lack_offsite: Array<string>;
      second_nodes: { [key: string]: string };
    };
  };
  "GET /kvorum/cluster/backup-results": {
    data: Array<{
      id: string;
      last?: number;
      faults: Array<{
        vmid: number;
        finding: {
          code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
          level: "fine" | "note" | "unknown" | "gap" | "broken";
          time?: number;
          storage?: string;
          node?: string;
          cause?: string;
          names?: Array<string>;
          percent?: number;
          reason?: string;
          places?: Array<string>;
          job?: string;
          service?: string;
        };
      }>;
    }>;
  };
  "GET /kvorum/cluster/backups": {
    data: Array<{
      vmid: number;
      node: string;
      overdue: 0 | 1;
      name?: string;
      last?: number;
      failed?: number;
    }>;
  };
  "GET /kvorum/cluster/changes": {
    data: Array<{
      version: number;
      time: number;
      user?: string;
      vmid?: number;
      file?: string;
      event?: "created" | "destroyed";
      items: Array<{ key: string; old?: string; new?: string }>;
      omitted?: number;
    }>;
  };
  "GET /kvorum/cluster/clock": { data: number };
  "GET /kvorum/cluster/deleted-guests": {
    data: {
      guests: Array<{
        vmid: number;
        backups: number;
        newest: {
          id: string;
          kind: "snapshot" | "restore-point" | "last-state" | "disks" | "backup";
          time: number;
          places: Array<{
            node: string;
            storage?: string;
            shared?: 0 | 1;
            volid?: string;
            protected?: 0 | 1;
            verification?: {
              state: "ok" | "failed";
              time: number;
              text: string;
              damaged?: string;
            };
          }>;
          actions: Array<"go-back" | "clone" | "files" | "delete">;
          size: number;
          at_most?: 0 | 1;
          notes?: string;
          snapshot?: string;
          parent?: string;
          memory?: 0 | 1;
          expires?: number;
          job?: string;
          copy?: {
            copy?: string;
            kind: "replica" | "restore-point" | "last-state" | "disks" | "unknown" | "primary";
            node: string;
            time?: number;
            disks?: string;
            lacks?: string;
            note?: string;
            remark?: "present" | "foreign" | "orphaned" | "outdated" | "neglected" | "in-sync" | "extra" | "ahead" | "spare" | "doubted" | "differs" | "undone" | "failed" | "undo";
            job?: string;
            origin?: "primary" | "job" | "former-job" | "set-aside" | "failover" | "left";
            primary?: 0 | 1;
            last?: 0 | 1;
            newest?: 0 | 1;
            size?: number;
            recorded?: string;
          };
          in_place?: 0 | 1;
          earlier?: 0 | 1;
          detaches?: Array<string>;
          removed_storages?: Array<string>;
        };
      }>;
      unseen: Array<{ node?: string; storage?: string; reason: "offline" | "silent" }>;
    };
  };
  "POST /kvorum/cluster/expected": { data: null };
  "GET /kvorum/cluster/failures": {
    data: Array<{
      time: number;
      kind: string;
      message: string;
      guests: Array<number>;
      node?: string;
      witness?: string;
      cause?: { code: string; values: { [key: string]: string | number } };
    }>;
  };
  "GET /kvorum/cluster/fingerprint": { data: string };
  "GET /kvorum/cluster/forward-preview": {
    data: {
      warnings: Array<string>;
      warning_causes: {
        [key: string]: { code: string; values: { [key: string]: string | number } };
      };
    };
  };
  "GET /kvorum/cluster/forwards": {
    data: Array<{
      port: number;
      "last-port"?: number;
      protocol: string;
      vmid: number;
      "to-port": number;
      network?: string;
      address?: string;
      reach?: string;
      trouble?: string;
      blocked?: string;
      "blocked-cause"?: { code: string; values: { [key: string]: string | number } };
    }>;
  };
  "POST /kvorum/cluster/forwards": {
    data: {
      port: number;
      "last-port"?: number;
      protocol: string;
      vmid: number;
      "to-port": number;
      network?: string;
      address?: string;
      reach?: string;
      trouble?: string;
      blocked?: string;
      "blocked-cause"?: { code: string; values: { [key: string]: string | number } };
    };
  };
  "DELETE /kvorum/cluster/forwards/{}": { data: null };
  "GET /kvorum/cluster/guest-addresses": {
    data: Array<{
      vmid: number;
      addresses: Array<string>;
      forwards: Array<{
        port: number;
        "last-port"?: number;
        protocol: string;
        vmid: number;
        "to-port": number;
        network?: string;
        address?: string;
        reach?: string;
        trouble?: string;
        blocked?: string;
        "blocked-cause"?: { code: string; values: { [key: string]: string | number } };
      }>;
    }>;
  };
  "GET /kvorum/cluster/guests": {
    data: Array<{
      vmid: number;
      type: "qemu" | "lxc";
      name: string;
      node: string;
      status: string;
      address?: string;
      check?: "passing" | "starting" | "failing" | "failed" | "unreachable" | "idle";
      protection?: "fine" | "note" | "unknown" | "gap" | "broken";
    }>;
  };
  "GET /kvorum/cluster/ha": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/ha/fence-confirm": { data: null };
  "DELETE /kvorum/cluster/ha/fence-devices/{}": { data: null };
  "PUT /kvorum/cluster/ha/fence-devices/{}": { data: null };
  "POST /kvorum/cluster/ha/fence-test": {
    data: Array<{ device: string; agent: string; level: number; power: string }>;
  };
  "POST /kvorum/cluster/ha/maintenance": { data: null };
  "GET /kvorum/cluster/ha/outlook": {
    data: Array<{
      node: string;
      quorate: 0 | 1;
      guests: Array<{
        vmid: number;
        target?: string;
        cause?: string;
        reason?: string;
        remarks?: Array<string>;
        replica?: {
          job: string;
          point: number;
          behind: number;
          complete: 0 | 1;
          in_sync?: 0 | 1;
          neglect?: string;
        };
        immovable?: string;
      }>;
      shutdown: "recover" | "wait" | "move";
      reboot: "recover" | "wait" | "move";
      online: 0 | 1;
      stopped: Array<{
        vmid: number;
        target?: string;
        cause?: string;
        reason?: string;
        remarks?: Array<string>;
        replica?: {
          job: string;
          point: number;
          behind: number;
          complete: 0 | 1;
          in_sync?: 0 | 1;
          neglect?: string;
        };
        immovable?: string;
      }>;
      resets: Array<{ node: string; guests: Array<number>; reason?: string }>;
      pauses: Array<{ node: string; guests: Array<number> }>;
      shutdown_resets: 0 | 1;
    }>;
  };
  "POST /kvorum/cluster/ha/preview-guest": {
    data: {
      warnings: Array<string>;
      warning_causes: {
        [key: string]: { code: string; values: { [key: string]: string | number } };
      };
    };
  };
  "POST /kvorum/cluster/ha/preview-resource": {
    data: {
      warnings: Array<string>;
      warning_causes: {
        [key: string]: { code: string; values: { [key: string]: string | number } };
      };
    };
  };
  "POST /kvorum/cluster/ha/preview-storage": {
    data: {
      warnings: Array<string>;
      warning_causes: {
        [key: string]: { code: string; values: { [key: string]: string | number } };
      };
    };
  };
  "GET /kvorum/cluster/ha/resources": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/cluster/ha/resources/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/ha/resources/{}/stop": { data: null };
  "GET /kvorum/cluster/ha/watchdog-test": { data: string };
  "POST /kvorum/cluster/ha/watchdog-test": { data: string };
  "GET /kvorum/cluster/join": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/join/admit": {
    data: {
      corosync_authkey: string;
      corosync_conf: string;
      warnings: Array<string>;
      withdrawal?: string;
    };
  };
  "POST /kvorum/cluster/join/withdraw": { data: null };
  "GET /kvorum/cluster/keys": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/keys": { data: { nodes: Array<string>; warnings?: Array<string> } };
  "POST /kvorum/cluster/keys/corosync": { data: string };
  "POST /kvorum/cluster/leave": { data: string };
  "GET /kvorum/cluster/links": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/links": { data: string };
  "PUT /kvorum/cluster/links": { data: string };
  "DELETE /kvorum/cluster/links/{}": { data: string };
  "GET /kvorum/cluster/locate": { data: { vmid: number; node: string } };
  "GET /kvorum/cluster/metrics": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/cluster/metrics/status": {
    data: Array<{
      id: string;
      node: string;
      state: "ok" | "unconfirmed" | "failing" | "unknown" | "offline";
      sent?: number;
      dropped?: number;
      last_success?: number;
      last_failure?: number;
      error?: string;
    }>;
  };
  "GET /kvorum/cluster/networks": {
    data: Array<{
      name: string;
      zone: string;
      type: string;
      state?: string;
      trouble?: string;
      comment?: string;
      tag?: number;
      mtu?: number;
      nodes: Array<string>;
      ranges: Array<string>;
      gateway?: string;
      "gateway-node"?: string;
      domain?: string;
      nat: 0 | 1;
      allow: Array<string>;
      address?: string;
      guests: Array<{
        vmid: number;
        type: string;
        node: string;
        address?: string;
        mac?: string;
        hostname?: string;
      }>;
      forwards: Array<{
        port: number;
        "last-port"?: number;
        protocol: string;
        vmid: number;
        "to-port": number;
        network?: string;
        address?: string;
        reach?: string;
        trouble?: string;
        blocked?: string;
        "blocked-cause"?: { code: string; values: { [key: string]: string | number } };
      }>;
    }>;
  };
  "POST /kvorum/cluster/networks": {
    data: {
      name: string;
      zone: string;
      type: string;
      state?: string;
      trouble?: string;
      comment?: string;
      tag?: number;
      mtu?: number;
      nodes: Array<string>;
      ranges: Array<string>;
      gateway?: string;
      "gateway-node"?: string;
      domain?: string;
      nat: 0 | 1;
      allow: Array<string>;
      address?: string;
      guests: Array<{
        vmid: number;
        type: string;
        node: string;
        address?: string;
        mac?: string;
        hostname?: string;
      }>;
      forwards: Array<{
        port: number;
        "last-port"?: number;
        protocol: string;
        vmid: number;
        "to-port": number;
        network?: string;
        address?: string;
        reach?: string;
        trouble?: string;
        blocked?: string;
        "blocked-cause"?: { code: string; values: { [key: string]: string | number } };
      }>;
    };
  };
  "DELETE /kvorum/cluster/networks/{}": { data: null };
  "PUT /kvorum/cluster/networks/{}": { data: null };
  "GET /kvorum/cluster/nodes": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/cluster/nodes/{}": { data: Array<{ name: string; subdir: string }> };
  "DELETE /kvorum/cluster/nodes/{}/page-certificate": { data: 0 | 1 };
  "GET /kvorum/cluster/nodes/{}/page-certificate": {
    data: { shows: string; fingerprint: string; cluster_fingerprint: string };
  };
  "POST /kvorum/cluster/nodes/{}/withdraw": { data: null };
  "GET /kvorum/cluster/notifications": { data: Array<{ name: string; subdir: string }> };
  "DELETE /kvorum/cluster/notifications/heartbeat": { data: null };
  "GET /kvorum/cluster/notifications/heartbeat": {
    data: {
      state: "off" | "silent" | "ok" | "withheld" | "failing";
      server?: string;
      node?: string;
      "last-success"?: number;
      error?: string;
      "withheld-for"?: string;
    };
  };
  "POST /kvorum/cluster/notifications/heartbeat": { data: null };
  "GET /kvorum/cluster/notifications/presets": {
    data: Array<{
      preset: "ntfy" | "telegram" | "discord" | "slack" | "mail";
      inputs: Array<{ name: string; required: 0 | 1; secret: 0 | 1; default?: string }>;
    }>;
  };
  "GET /kvorum/cluster/notifications/sendmail": { data: 0 | 1 };
  "GET /kvorum/cluster/notifications/status": {
    data: Array<{
      target: string;
      node?: string;
      state: "unused" | "ok" | "failing" | "paused";
      queued: number;
      "last-success"?: number;
      "last-error-time"?: number;
      "last-error"?: string;
      "last-error-code"?: string;
    }>;
  };
  "GET /kvorum/cluster/notifications/targets": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/notifications/targets": { data: null };
  "GET /kvorum/cluster/notifications/targets/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/notifications/targets/{}/problems": { data: null };
  "POST /kvorum/cluster/offsite": { data: Array<string> };
  "DELETE /kvorum/cluster/openings": { data: null };
  "GET /kvorum/cluster/openings": { data: Array<{ id: string; setting: string }> };
  "POST /kvorum/cluster/openings": { data: null };
  "GET /kvorum/cluster/problems": { data: Array<{ name: string; subdir: string }> };
  "PUT /kvorum/cluster/problems/acknowledgement": { data: null };
  "GET /kvorum/cluster/protect": {
    data: {
      guests: Array<{
        vmid: number;
        label: string;
        node: string;
        replica: {
          state: "done" | "needless" | "chosen" | "offered" | "blocked" | "broken";
          steps: Array<{
            kind: "add-job" | "enable-job" | "replicate" | "eject" | "enable-ha" | "manage" | "keep" | "schedule" | "back-up" | "test" | "add-storage" | "onboot" | "restart";
            text: string;
            nodes: Array<string>;
            job?: string;
            settings: { [key: string]: string };
            volumes: Array<string>;
            holders: Array<string>;
          }>;
          obstacle?: {
            code: "alone" | "template" | "offline" | "right" | "no-target" | "no-snapshots" | "excluded" | "bound" | "unfit" | "needs-replica" | "no-storage" | "silent-storage" | "job-storage" | "job-failed" | "ruled-out" | "no-room-for-replica" | "no-room-for-backups";
            message: string;
            value: string;
            shortage?: { node: string; storage: string; need: number; free: number };
          };
          warnings: Array<{
            code: "no-majority" | "same-storage" | "same-node" | "target-offline" | "no-room-for-history" | "large-qcow2" | "shorter-retention" | "no-room-for-restore" | "takes-restore-room" | "full-by-kind" | "full-by-right" | "full-by-program" | "full-by-name" | "offsite-barred" | "offsite-tar";
            message: string;
            value: string;
            shortage?: { node: string; storage: string; need: number; free: number };
          }>;
          findings: Array<{
            code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
            level: "fine" | "note" | "unknown" | "gap" | "broken";
            time?: number;
            storage?: string;
            node?: string;
            cause?: string;
            names?: Array<string>;
            percent?: number;
            reason?: string;
            places?: Array<string>;
            job?: string;
            service?: string;
          }>;
        };
        ha: {
          state: "done" | "needless" | "chosen" | "offered" | "blocked" | "broken";
          steps: Array<{
            kind: "add-job" | "enable-job" | "replicate" | "eject" | "enable-ha" | "manage" | "keep" | "schedule" | "back-up" | "test" | "add-storage" | "onboot" | "restart";
            text: string;
            nodes: Array<string>;
            job?: string;
            settings: { [key: string]: string };
            volumes: Array<string>;
            holders: Array<string>;
          }>;
          obstacle?: {
            code: "alone" | "template" | "offline" | "right" | "no-target" | "no-snapshots" | "excluded" | "bound" | "unfit" | "needs-replica" | "no-storage" | "silent-storage" | "job-storage" | "job-failed" | "ruled-out" | "no-room-for-replica" | "no-room-for-backups";
            message: string;
            value: string;
            shortage?: { node: string; storage: string; need: number; free: number };
          };
          warnings: Array<{
            code: "no-majority" | "same-storage" | "same-node" | "target-offline" | "no-room-for-history" | "large-qcow2" | "shorter-retention" | "no-room-for-restore" | "takes-restore-room" | "full-by-kind" | "full-by-right" | "full-by-program" | "full-by-name" | "offsite-barred" | "offsite-tar";
            message: string;
            value: string;
            shortage?: { node: string; storage: string; need: number; free: number };
          }>;
          findings: Array<{
            code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
            level: "fine" | "note" | "unknown" | "gap" | "broken";
            time?: number;
            storage?: string;
            node?: string;
            cause?: string;
            names?: Array<string>;
            percent?: number;
            reason?: string;
            places?: Array<string>;
            job?: string;
            service?: string;
          }>;
        };
        backup: {
          state: "done" | "needless" | "chosen" | "offered" | "blocked" | "broken";
          steps: Array<{
            kind: "add-job" | "enable-job" | "replicate" | "eject" | "enable-ha" | "manage" | "keep" | "schedule" | "back-up" | "test" | "add-storage" | "onboot" | "restart";
            text: string;
            nodes: Array<string>;
            job?: string;
            settings: { [key: string]: string };
            volumes: Array<string>;
            holders: Array<string>;
          }>;
          obstacle?: {
            code: "alone" | "template" | "offline" | "right" | "no-target" | "no-snapshots" | "excluded" | "bound" | "unfit" | "needs-replica" | "no-storage" | "silent-storage" | "job-storage" | "job-failed" | "ruled-out" | "no-room-for-replica" | "no-room-for-backups";
            message: string;
            value: string;
            shortage?: { node: string; storage: string; need: number; free: number };
          };
          warnings: Array<{
            code: "no-majority" | "same-storage" | "same-node" | "target-offline" | "no-room-for-history" | "large-qcow2" | "shorter-retention" | "no-room-for-restore" | "takes-restore-room" | "full-by-kind" | "full-by-right" | "full-by-program" | "full-by-name" | "offsite-barred" | "offsite-tar";
            message: string;
            value: string;
            shortage?: { node: string; storage: string; need: number; free: number };
          }>;
          findings: Array<{
            code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
            level: "fine" | "note" | "unknown" | "gap" | "broken";
            time?: number;
            storage?: string;
            node?: string;
            cause?: string;
            names?: Array<string>;
            percent?: number;
            reason?: string;
            places?: Array<string>;
            job?: string;
            service?: string;
          }>;
        };
        targets: Array<string>;
        storages: Array<string>;
        onboot?: {
          kind: "add-job" | "enable-job" | "replicate" | "eject" | "enable-ha" | "manage" | "keep" | "schedule" | "back-up" | "test" | "add-storage" | "onboot" | "restart";
          text: string;
          nodes: Array<string>;
          job?: string;
          settings: { [key: string]: string };
          volumes: Array<string>;
          holders: Array<string>;
        };
      }>;
      space: Array<{
        storage: string;
        node?: string;
        backups?: number;
        need: number;
        deduplicates: 0 | 1;
        free?: number;
        fits: 0 | 1;
      }>;
    };
  };
  "POST /kvorum/cluster/protect": { data: string };
  "GET /kvorum/cluster/protection": {
    data: Array<{
      vmid: number;
      node: string;
      name: string;
      type: "qemu" | "lxc";
      level: "fine" | "note" | "unknown" | "gap" | "broken";
      backup: Array<{
        code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
        level: "fine" | "note" | "unknown" | "gap" | "broken";
        time?: number;
        storage?: string;
        node?: string;
        cause?: string;
        names?: Array<string>;
        percent?: number;
        reason?: string;
        places?: Array<string>;
        job?: string;
        service?: string;
      }>;
      test?: {
        code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
        level: "fine" | "note" | "unknown" | "gap" | "broken";
        time?: number;
        storage?: string;
        node?: string;
        cause?: string;
        names?: Array<string>;
        percent?: number;
        reason?: string;
        places?: Array<string>;
        job?: string;
        service?: string;
      };
      replica: Array<{
        code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
        level: "fine" | "note" | "unknown" | "gap" | "broken";
        time?: number;
        storage?: string;
        node?: string;
        cause?: string;
        names?: Array<string>;
        percent?: number;
        reason?: string;
        places?: Array<string>;
        job?: string;
        service?: string;
      }>;
      ha: Array<{
        code: "backup-ok" | "backup-none" | "backup-no-job" | "backup-pending" | "backup-missing" | "backup-overdue" | "backup-failed" | "backup-test-failed" | "backup-needless" | "backup-unknown" | "backup-beside-disk" | "backup-on-node" | "backup-second-away" | "backup-second-offline" | "backup-copy-missing" | "backup-in-cluster" | "backup-lacks" | "backup-leaves-out" | "test-passed" | "test-failed" | "test-none" | "replica-ok" | "replica-complete" | "replica-in-sync" | "replica-none" | "replica-needless" | "replica-missing" | "replica-catching-up" | "replica-abandoned" | "replica-leaves-out" | "replica-failing" | "replica-overdue" | "replica-alone" | "replica-away" | "replica-offline" | "replica-unusable" | "ha-starts" | "ha-moves" | "ha-none" | "ha-needless" | "ha-stays" | "ha-bound" | "ha-device-stays" | "ha-stays-off" | "ha-node-offline" | "ha-unknown";
        level: "fine" | "note" | "unknown" | "gap" | "broken";
        time?: number;
        storage?: string;
        node?: string;
        cause?: string;
        names?: Array<string>;
        percent?: number;
        reason?: string;
        places?: Array<string>;
        job?: string;
        service?: string;
      }>;
      template?: 0 | 1;
      excluded?: { [key: string]: string };
    }>;
  };
  "PUT /kvorum/cluster/protection": { data: null };
  "DELETE /kvorum/cluster/qdevice": { data: string };
  "GET /kvorum/cluster/qdevice": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/cluster/qdevice": { data: string };
  "GET /kvorum/cluster/qdevice/hostkey": { data: string };
  "GET /kvorum/cluster/removed": { data: { node: string; time: number; by: string } | null };
  "GET /kvorum/cluster/rescues": {
    data: Array<{
      vmid: number;
      source: string;
      node: string;
      lost?: number;
      damaged?: 0 | 1;
      replica?: string;
      filling?: string;
      percent?: number;
      awaits?: string;
      spare?: { id: string; target: string; like: string };
    }>;
  };
  "GET /kvorum/cluster/selftest": {
    data: {
      running: 0 | 1;
      rows: Array<{
        check: "node" | "kvm" | "ports" | "packets" | "qdevice" | "bridge" | "run" | "snapshot" | "backup" | "replication" | "migration" | "pause" | "fencing" | "failover" | "flushes" | "store-flushes" | "clean-up";
        node: string;
        subject: string;
        result: "passed" | "failed" | "not-tested";
        code: string;
        values: { [key: string]: string };
        text: string;
      }>;
      text: string;
      started?: number;
      cut?: string;
      power?: string;
    };
  };
  "POST /kvorum/cluster/selftest": { data: string };
  "GET /kvorum/cluster/selftest/plan": {
    data: {
      obstacles: Array<string>;
      leaving_sync: Array<number>;
      text: string;
    };
  };
  "DELETE /kvorum/cluster/settings": { data: null };
  "GET /kvorum/cluster/settings": { data: Array<{ archive: string; storage: string }> };
  "POST /kvorum/cluster/settings/export": { data: null };
  "POST /kvorum/cluster/settings/key": { data: string };
  "POST /kvorum/cluster/settings/plan": { data: string };
  "POST /kvorum/cluster/settings/release": { data: string };
  "POST /kvorum/cluster/settings/restore": { data: string };
  "POST /kvorum/cluster/settings/search": { data: Array<{ archive: string; storage: string }> };
  "POST /kvorum/cluster/shutdown": { data: string };
  "GET /kvorum/cluster/tokens": {
    data: Array<{ id: string; by: string; expires: number; state: string }>;
  };
  "POST /kvorum/cluster/tokens": {
    data: { id: string; token: string; expires: number; hostname: string };
  };
  "DELETE /kvorum/cluster/tokens/{}": { data: null };
  "GET /kvorum/cluster/update": {
    data: {
      state?: "running" | "paused" | "stopped" | "done" | "cancelled";
      started?: number;
      user?: string;
      message?: string;
      upid?: string;
      nodes: Array<{
        node: string;
        phase: "waiting" | "empty" | "install" | "reboot" | "verify" | "return" | "done" | "skipped";
        note?: string;
      }>;
      left: Array<string>;
      log: Array<{ n: number; time: number; text: string }>;
    };
  };
  "POST /kvorum/cluster/update": {
    data: {
      state?: "running" | "paused" | "stopped" | "done" | "cancelled";
      started?: number;
      user?: string;
      message?: string;
      upid?: string;
      nodes: Array<{
        node: string;
        phase: "waiting" | "empty" | "install" | "reboot" | "verify" | "return" | "done" | "skipped";
        note?: string;
      }>;
      left: Array<string>;
      log: Array<{ n: number; time: number; text: string }>;
    };
  };
  "POST /kvorum/cluster/update/cancel": {
    data: {
      state?: "running" | "paused" | "stopped" | "done" | "cancelled";
      started?: number;
      user?: string;
      message?: string;
      upid?: string;
      nodes: Array<{
        node: string;
        phase: "waiting" | "empty" | "install" | "reboot" | "verify" | "return" | "done" | "skipped";
        note?: string;
      }>;
      left: Array<string>;
      log: Array<{ n: number; time: number; text: string }>;
    };
  };
  "POST /kvorum/cluster/update/continue": {
    data: {
      state?: "running" | "paused" | "stopped" | "done" | "cancelled";
      started?: number;
      user?: string;
      message?: string;
      upid?: string;
      nodes: Array<{
        node: string;
        phase: "waiting" | "empty" | "install" | "reboot" | "verify" | "return" | "done" | "skipped";
        note?: string;
      }>;
      left: Array<string>;
      log: Array<{ n: number; time: number; text: string }>;
    };
  };
  "DELETE /kvorum/cluster/update/package": { data: null };
  "POST /kvorum/cluster/update/package": { data: string };
  "POST /kvorum/cluster/update/pause": {
    data: {
      state?: "running" | "paused" | "stopped" | "done" | "cancelled";
      started?: number;
      user?: string;
      message?: string;
      upid?: string;
      nodes: Array<{
        node: string;
        phase: "waiting" | "empty" | "install" | "reboot" | "verify" | "return" | "done" | "skipped";
        note?: string;
      }>;
      left: Array<string>;
      log: Array<{ n: number; time: number; text: string }>;
    };
  };
  "GET /kvorum/cluster/update/plan": {
    data: {
      nodes: Array<{
        node: string;
        updates: number;
        updates_unknown?: 0 | 1;
        reboot: "yes" | "likely" | "unlikely" | "no";
        quorate: 0 | 1;
        skipped?: { code: string; message: string; values: { [key: string]: string } };
        guests: Array<{
          vmid: number;
          ha: 0 | 1;
          fate: "moves" | "shutdown" | "stays" | "blocks";
          target?: string;
          reason?: string;
          copied?: number;
          restarts?: 0 | 1;
        }>;
      }>;
      obstacles: Array<{ code: string; message: string; values: { [key: string]: string } }>;
      warnings: Array<{ code: string; message: string; values: { [key: string]: string } }>;
      digest: string;
      package?: { version: string; sha256: string; nodes: Array<string> };
    };
  };
  "POST /kvorum/cluster/update/refresh": { data: string };
  "POST /kvorum/cluster/update/upload": { data: string };
  "GET /kvorum/cluster/votes": {
    data: {
      quorate: 0 | 1;
      writable: 0 | 1;
      total: number;
      present: number;
      needed: number;
      may_fail: number;
      fatal: Array<string>;
      missing: Array<string>;
      losses: Array<Array<{ count: number; of: Array<string> }>>;
      returns: Array<Array<{ count: number; of: Array<string> }>>;
      cautions: Array<{ kind: string; sentence: string; node?: string }>;
      sentence: string;
      sentences: Array<string>;
      reason?: string;
      awaits_vote?: 0 | 1;
      refused?: { [key: string]: string };
      refusals: Array<string>;
    };
  };
  "POST /kvorum/cluster/votes": { data: string };
  "GET /kvorum/copies": { data: Array<{ name: string; subdir: string }> };
  "DELETE /kvorum/copies/{}": { data: string };
  "GET /kvorum/copies/{}": {
    data: Array<{
      copy?: string;
      kind: "replica" | "restore-point" | "last-state" | "disks" | "unknown" | "primary";
      node: string;
      time?: number;
      disks?: string;
      lacks?: string;
      note?: string;
      remark?: "present" | "foreign" | "orphaned" | "outdated" | "neglected" | "in-sync" | "extra" | "ahead" | "spare" | "doubted" | "differs" | "undone" | "failed" | "undo";
      job?: string;
      origin?: "primary" | "job" | "former-job" | "set-aside" | "failover" | "left";
      primary?: 0 | 1;
      last?: 0 | 1;
      newest?: 0 | 1;
      size?: number;
      recorded?: string;
    }>;
  };
  "POST /kvorum/copies/{}/clone": { data: string };
  "POST /kvorum/copies/{}/recover": { data: string };
  "GET /kvorum/dependents": {
    data: Array<{
      code: "cannot-start" | "loses-unused-disk" | "snapshot-breaks" | "replica-lost" | "storage-breaks" | "uses-network" | "job-fails" | "job-loses-place" | "job-keeps-guest" | "no-backups" | "no-scheduled-snapshots" | "no-snapshots" | "job-skips-guest" | "ha-stays-off" | "sync-ends" | "no-recipient" | "forward-breaks" | "no-renewal" | "snapshot-stays" | "snapshot-goes" | "storage-goes" | "leaves-job" | "job-goes" | "job-disabled" | "replication-goes" | "leaves-ha" | "leaves-rule" | "forward-goes" | "token-goes" | "user-disabled" | "member-loses-rights" | "permission-goes" | "leaves-pool" | "leaves-target";
      breaks: 0 | 1;
      names: Array<string>;
      more: number;
      message: string;
    }>;
  };
  "GET /kvorum/file-restore": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/file-restore/list": {
    data: Array<{
      filepath: string;
      text: string;
      type: "f" | "d" | "l" | "v";
      leaf: 0 | 1;
      size?: number;
      mtime?: number;
    }>;
  };
  "GET /kvorum/firewall": { data: Array<{ name: string; subdir: string }> };
  "DELETE /kvorum/firewall/trial": { data: null };
  "GET /kvorum/firewall/trial": { data: { user: string; seconds: number } | null };
  "POST /kvorum/firewall/trial": { data: null };
  "GET /kvorum/guests": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/guests/{}": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/guests/{}/detached-disks": {
    data: { [key: string]: { key: string; options: { [key: string]: string } } };
  };
  "GET /kvorum/guests/{}/go-back": {
    data: {
      state: string;
      time: number;
      way: "snapshot" | "replica" | "switch" | "backup";
      type?: "qemu" | "lxc";
      node: string;
      loses: Array<{
        code: "kept-as-snapshot" | "kept-for-others" | "kept-as-replica" | "kept-on-node" | "kept-as-unused" | "same-settings" | "moves" | "in-sync" | "outdated" | "created" | "former-storages" | "read-from" | "failed-test" | "left-out" | "detached" | "unchanged" | "no-undo" | "gone" | "missing" | "little-space" | "other-key" | "pending" | "shut-down" | "stopped" | "resumes" | "kept-briefly" | "not-wanted" | "no-space" | "no-snapshots" | "no-snapshots-now" | "only-newest" | "too-many" | "damaged" | "snapshots" | "some-snapshots" | "overwritten" | "unsaved" | "lacks" | "firewall";
        names: Array<string>;
        text: string;
      }>;
      effects: Array<{
        code: "kept-as-snapshot" | "kept-for-others" | "kept-as-replica" | "kept-on-node" | "kept-as-unused" | "same-settings" | "moves" | "in-sync" | "outdated" | "created" | "former-storages" | "read-from" | "failed-test" | "left-out" | "detached" | "unchanged" | "no-undo" | "gone" | "missing" | "little-space" | "other-key" | "pending" | "shut-down" | "stopped" | "resumes" | "kept-briefly" | "not-wanted" | "no-space" | "no-snapshots" | "no-snapshots-now" | "only-newest" | "too-many" | "damaged" | "snapshots" | "some-snapshots" | "overwritten" | "unsaved" | "lacks" | "firewall";
        names: Array<string>;
        text: string;
      }>;
      keep?: 0 | 1;
      start?: 0 | 1;
      confirm_off: Array<string>;
      digest: string;
      refusal?: string;
      refusal_cause?: { code: string; values: { [key: string]: string | number } };
    };
  };
  "POST /kvorum/guests/{}/go-back": { data: string };
  "GET /kvorum/guests/{}/timeline": {
    data: {
      entries: Array<{
        id: string;
        kind: "snapshot" | "restore-point" | "last-state" | "disks" | "backup";
        time: number;
        places: Array<{
          node: string;
          storage?: string;
          shared?: 0 | 1;
          volid?: string;
          protected?: 0 | 1;
          verification?: {
            state: "ok" | "failed";
            time: number;
            text: string;
            damaged?: string;
          };
        }>;
        actions: Array<"go-back" | "clone" | "files" | "delete">;
        size: number;
        at_most?: 0 | 1;
        notes?: string;
        snapshot?: string;
        parent?: string;
        memory?: 0 | 1;
        expires?: number;
        job?: string;
        copy?: {
          copy?: string;
          kind: "replica" | "restore-point" | "last-state" | "disks" | "unknown" | "primary";
          node: string;
          time?: number;
          disks?: string;
          lacks?: string;
          note?: string;
          remark?: "present" | "foreign" | "orphaned" | "outdated" | "neglected" | "in-sync" | "extra" | "ahead" | "spare" | "doubted" | "differs" | "undone" | "failed" | "undo";
          job?: string;
          origin?: "primary" | "job" | "former-job" | "set-aside" | "failover" | "left";
          primary?: 0 | 1;
          last?: 0 | 1;
          newest?: 0 | 1;
          size?: number;
          recorded?: string;
        };
        in_place?: 0 | 1;
        earlier?: 0 | 1;
        detaches?: Array<string>;
        removed_storages?: Array<string>;
      }>;
      unseen: Array<{ node?: string; storage?: string; reason: "offline" | "silent" }>;
      node?: string;
      type?: "qemu" | "lxc";
      parent?: string;
      failure?: string;
      hidden?: 0 | 1;
    };
  };
  "GET /kvorum/links": {
    data: {
      links: Array<{
        node: string;
        to: string;
        link: number;
        address: string;
        to_address: string;
        connected: 0 | 1;
        latency_us: number;
        loss_percent?: number;
        downs: number;
      }>;
      clocks: Array<{
        node: string;
        to: string;
        ahead_ms: number;
        unsure_ms: number;
        asked: number;
      }>;
      warnings: Array<{
        kind: string;
        nodes: Array<string>;
        link?: number;
        sentence: string;
      }>;
      silent: Array<string>;
    };
  };
  "GET /kvorum/metrics": { data: string };
  "DELETE /kvorum/move-in": { data: string };
  "GET /kvorum/move-in": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/move-in": { data: string };
  "GET /kvorum/move-in/confirm": { data: string };
  "POST /kvorum/move-in/confirm": { data: string };
  "POST /kvorum/move-in/plan": { data: string };
  "GET /kvorum/nodes": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/acme": {
    data: {
      account: string;
      domains: Array<{ domain: string; plugin: string; alias?: string }>;
      renews_at?: number;
      obstacle?: string;
      error?: string;
    };
  };
  "GET /kvorum/nodes/{}/aplinfo": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/aplinfo/update": { data: string };
  "GET /kvorum/nodes/{}/applications": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/applications": { data: string };
  "GET /kvorum/nodes/{}/applications/image": {
    data: {
      template: string;
      reference: string;
      hostname: string;
      volumes?: Array<string>;
      publish?: Array<string>;
      args?: string;
    };
  };
  "POST /kvorum/nodes/{}/certificates": { data: { renewed: 0 | 1; fingerprint: string; page: string } };
  "GET /kvorum/nodes/{}/container-devices": { data: Array<string> };
  "GET /kvorum/nodes/{}/copies": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/copies/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/copies/{}/recover": { data: string };
  "POST /kvorum/nodes/{}/extract-files": { data: string };
  "GET /kvorum/nodes/{}/file-restore": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/file-restore/install": { data: string };
  "GET /kvorum/nodes/{}/file-restore/list": {
    data: Array<{
      filepath: string;
      text: string;
      type: "f" | "d" | "l" | "v";
      leaf: 0 | 1;
      size?: number;
      mtime?: number;
    }>;
  };
  "GET /kvorum/nodes/{}/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/firewall/compiled": { data: string };
  "GET /kvorum/nodes/{}/firewall/explain": {
    data: {
      action: "ACCEPT" | "DROP" | "REJECT";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      card?: string;
      address?: string;
      forward?: {
        vmid: number;
        address: string;
        port: number;
        source?: string;
        "gateway-node"?: string;
        "gateway-source"?: string;
      };
      "forwarding-node"?: string;
      "depends-on": Array<"source" | "dest" | "sport" | "dport" | "icmp-type" | "iface">;
      enforced: 0 | 1;
    };
  };
  "GET /kvorum/nodes/{}/firewall/hits": {
    data: Array<{
      direction: "in" | "out" | "forward";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      packets: number;
      bytes: number;
    }>;
  };
  "GET /kvorum/nodes/{}/firewall/packets": {
    data: Array<{
      time: number;
      direction: "in" | "out" | "forward";
      card?: string;
      action: "ACCEPT" | "DROP" | "REJECT";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      proto: string;
      source?: string;
      dest?: string;
      sport?: number;
      dport?: number;
      "icmp-type"?: number;
    }>;
  };
  "POST /kvorum/nodes/{}/firewall/reload": {
    data: {
      state: "off" | "running" | "stopped" | "failed" | "unavailable";
      stopped: 0 | 1;
      error?: string;
      version: number;
      cards: number;
      "guests-only"?: 0 | 1;
      "outdated-files": Array<string>;
      "strict-files"?: Array<string>;
      "unfiltered-guests": Array<number>;
      "refused-guests"?: Array<{ vmid: number; cause: string; blocked: 0 | 1 }>;
      "local-network"?: string;
      networks: Array<string>;
      peers: Array<string>;
      servers: Array<string>;
    };
  };
  "GET /kvorum/nodes/{}/firewall/status": {
    data: {
      state: "off" | "running" | "stopped" | "failed" | "unavailable";
      stopped: 0 | 1;
      error?: string;
      version: number;
      cards: number;
      "guests-only"?: 0 | 1;
      "outdated-files": Array<string>;
      "strict-files"?: Array<string>;
      "unfiltered-guests": Array<number>;
      "refused-guests"?: Array<{ vmid: number; cause: string; blocked: 0 | 1 }>;
      "local-network"?: string;
      networks: Array<string>;
      peers: Array<string>;
      servers: Array<string>;
    };
  };
  "GET /kvorum/nodes/{}/ha": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/ha/enable": { data: null };
  "GET /kvorum/nodes/{}/ha/watchdogs": {
    data: Array<{
      device: string;
      driver: string;
      used: 0 | 1;
      timeout?: number;
      counted?: number;
      measured?: number;
      problem?: string;
    }>;
  };
  "GET /kvorum/nodes/{}/history": {
    data: Array<{
      revision: number;
      until: number;
      size?: number;
      node: string;
      who: string;
      version: number;
    }>;
  };
  "GET /kvorum/nodes/{}/history/{}": {
    data: { path: string; revision: number; until: number; content: string };
  };
  "GET /kvorum/nodes/{}/history/{}/diff": {
    data: {
      path: string;
      revision: number;
      until: number;
      digest: string;
      diff: string;
    };
  };
  "POST /kvorum/nodes/{}/history/{}/restore": { data: string };
  "GET /kvorum/nodes/{}/host": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/host/down": { data: string };
  "POST /kvorum/nodes/{}/host/up": { data: string };
  "GET /kvorum/nodes/{}/import-plan": {
    data: {
      settings: { [key: string]: string | number };
      disks: Array<{ key: string; slot: string; datastore: string; size: number }>;
      cards: Array<{ key: string; model: string; network: string; macaddr?: string }>;
      findings: Array<{ type: string; value: string; blocks: 0 | 1; text: string }>;
    };
  };
  "DELETE /kvorum/nodes/{}/imports": { data: string };
  "GET /kvorum/nodes/{}/imports": {
    data: Array<{
      source: string;
      vmid: number;
      done: number;
      storages: { [key: string]: string };
      volumes: Array<string>;
    }>;
  };
  "GET /kvorum/nodes/{}/launch": {
    data: {
      sizes: Array<{ size: string; cores: number; memory: number; disk: number }>;
      storage: string;
      bridge: string;
      reached: Array<{ vmid: number; address: string; way: string }>;
    };
  };
  "POST /kvorum/nodes/{}/launch": { data: string };
  "POST /kvorum/nodes/{}/leftovers": { data: string };
  "GET /kvorum/nodes/{}/lxc": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/lxc/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/lxc/{}/attach": { data: { port: number; ticket: string; upid: string; user: string } };
  "DELETE /kvorum/nodes/{}/lxc/{}/check": { data: null };
  "GET /kvorum/nodes/{}/lxc/{}/check": {
    data: {
      type: "port" | "command" | "none";
      state?: "passing" | "starting" | "failing" | "failed" | "unreachable" | "idle";
      port?: number;
      address?: string;
      command?: string;
      automatic?: 0 | 1;
      failure?: string;
      output?: string;
      tested?: 0 | 1;
    };
  };
  "PUT /kvorum/nodes/{}/lxc/{}/check": { data: null };
  "POST /kvorum/nodes/{}/lxc/{}/convert": { data: string };
  "POST /kvorum/nodes/{}/lxc/{}/df": {
    data: Array<{
      key: string;
      volume: string;
      path: string;
      size: number;
      used: number;
      avail: number;
    }>;
  };
  "GET /kvorum/nodes/{}/lxc/{}/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/lxc/{}/firewall/explain": {
    data: {
      action: "ACCEPT" | "DROP" | "REJECT";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      card?: string;
      address?: string;
      forward?: {
        vmid: number;
        address: string;
        port: number;
        source?: string;
        "gateway-node"?: string;
        "gateway-source"?: string;
      };
      "forwarding-node"?: string;
      "depends-on": Array<"source" | "dest" | "sport" | "dport" | "icmp-type" | "iface">;
      enforced: 0 | 1;
    };
  };
  "GET /kvorum/nodes/{}/lxc/{}/firewall/hits": {
    data: Array<{
      direction: "in" | "out" | "forward";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      packets: number;
      bytes: number;
    }>;
  };
  "GET /kvorum/nodes/{}/lxc/{}/firewall/packets": {
    data: Array<{
      time: number;
      direction: "in" | "out" | "forward";
      card?: string;
      action: "ACCEPT" | "DROP" | "REJECT";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      proto: string;
      source?: string;
      dest?: string;
      sport?: number;
      dport?: number;
      "icmp-type"?: number;
    }>;
  };
  "GET /kvorum/nodes/{}/lxc/{}/firewall/status": {
    data: {
      state: "off" | "running" | "stopped" | "failed" | "unavailable";
      cluster: "on" | "off" | "unconfirmed";
      enabled: 0 | 1;
      cards: Array<{ key: string; filter: "on" | "off" | "no-bridge" | "no-kernel" }>;
      "refused-guests"?: Array<{ vmid: number; cause: string; blocked: 0 | 1 }>;
      "outdated-files": Array<string>;
    };
  };
  "POST /kvorum/nodes/{}/lxc/{}/fsck": { data: string };
  "POST /kvorum/nodes/{}/lxc/{}/fstrim": { data: string };
  "GET /kvorum/nodes/{}/lxc/{}/image": { data: { reference: string; file: string; ports: Array<string> } };
  "GET /kvorum/nodes/{}/lxc/{}/log": { data: { text: string; cursor: string; gap: 0 | 1; running: 0 | 1 } };
  "POST /kvorum/nodes/{}/lxc/{}/mount": { data: string };
  "POST /kvorum/nodes/{}/lxc/{}/pull": { data: string };
  "POST /kvorum/nodes/{}/lxc/{}/push": { data: string };
  "POST /kvorum/nodes/{}/lxc/{}/revert-image": { data: string };
  "POST /kvorum/nodes/{}/lxc/{}/unlock": { data: null };
  "POST /kvorum/nodes/{}/lxc/{}/unmount": { data: string };
  "POST /kvorum/nodes/{}/lxc/{}/update-image": { data: string };
  "GET /kvorum/nodes/{}/network": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/network/bridge": { data: string };
  "POST /kvorum/nodes/{}/network/confirm": { data: null };
  "GET /kvorum/nodes/{}/qemu": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/qemu/{}": { data: Array<{ name: string; subdir: string }> };
  "DELETE /kvorum/nodes/{}/qemu/{}/check": { data: null };
  "GET /kvorum/nodes/{}/qemu/{}/check": {
    data: {
      type: "port" | "command" | "none";
      state?: "passing" | "starting" | "failing" | "failed" | "unreachable" | "idle";
      port?: number;
      address?: string;
      command?: string;
      automatic?: 0 | 1;
      failure?: string;
      output?: string;
      tested?: 0 | 1;
    };
  };
  "PUT /kvorum/nodes/{}/qemu/{}/check": { data: null };
  "POST /kvorum/nodes/{}/qemu/{}/enroll-efi-keys": { data: string };
  "GET /kvorum/nodes/{}/qemu/{}/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/qemu/{}/firewall/explain": {
    data: {
      action: "ACCEPT" | "DROP" | "REJECT";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      card?: string;
      address?: string;
      forward?: {
        vmid: number;
        address: string;
        port: number;
        source?: string;
        "gateway-node"?: string;
        "gateway-source"?: string;
      };
      "forwarding-node"?: string;
      "depends-on": Array<"source" | "dest" | "sport" | "dport" | "icmp-type" | "iface">;
      enforced: 0 | 1;
    };
  };
  "GET /kvorum/nodes/{}/qemu/{}/firewall/hits": {
    data: Array<{
      direction: "in" | "out" | "forward";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      packets: number;
      bytes: number;
    }>;
  };
  "GET /kvorum/nodes/{}/qemu/{}/firewall/packets": {
    data: Array<{
      time: number;
      direction: "in" | "out" | "forward";
      card?: string;
      action: "ACCEPT" | "DROP" | "REJECT";
      by: {
        why: "rule" | "broken-rule" | "policy" | "management" | "blacklist" | "macfilter" | "ipfilter" | "dhcp" | "ndp" | "radv" | "cluster" | "joining" | "server" | "acme" | "loopback" | "control" | "established" | "malformed" | "synflood" | "off-cluster" | "off-node" | "off-guest" | "off-card" | "no-rules" | "network" | "private-node" | "private-closed" | "private-no-way-out" | "private-inbound" | "private-source" | "private-ipv6" | "vxlan-peers" | "forwarded";
        file?: "cluster" | "host" | "guest";
        pos?: number;
        group?: string;
        "group-pos"?: number;
        text?: string;
      };
      proto: string;
      source?: string;
      dest?: string;
      sport?: number;
      dport?: number;
      "icmp-type"?: number;
    }>;
  };
  "GET /kvorum/nodes/{}/qemu/{}/firewall/status": {
    data: {
      state: "off" | "running" | "stopped" | "failed" | "unavailable";
      cluster: "on" | "off" | "unconfirmed";
      enabled: 0 | 1;
      cards: Array<{ key: string; filter: "on" | "off" | "no-bridge" | "no-kernel" }>;
      "refused-guests"?: Array<{ vmid: number; cause: string; blocked: 0 | 1 }>;
      "outdated-files": Array<string>;
    };
  };
  "POST /kvorum/nodes/{}/qemu/{}/import": { data: string };
  "POST /kvorum/nodes/{}/qemu/{}/import-disk": { data: string };
  "POST /kvorum/nodes/{}/qemu/{}/import-ovf": { data: string };
  "GET /kvorum/nodes/{}/qemu/{}/preview": { data: { filename: string } };
  "POST /kvorum/nodes/{}/qemu/{}/restore": { data: string };
  "GET /kvorum/nodes/{}/qemu/{}/screenshot": { data: { filename: string } };
  "GET /kvorum/nodes/{}/qemu/{}/showcmd": { data: Array<string | Array<string>> };
  "POST /kvorum/nodes/{}/qemu/{}/unlock": { data: null };
  "POST /kvorum/nodes/{}/qemu/{}/virtio": { data: string };
  "POST /kvorum/nodes/{}/rename": { data: string };
  "GET /kvorum/nodes/{}/replicas": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/replicas/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/replicas/{}/boot-test": { data: string };
  "GET /kvorum/nodes/{}/replication": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/replication/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/replication/{}/rollback": { data: string };
  "POST /kvorum/nodes/{}/replication/{}/run": { data: string };
  "POST /kvorum/nodes/{}/replication/{}/verify": { data: string };
  "POST /kvorum/nodes/{}/rescan": { data: string };
  "POST /kvorum/nodes/{}/restore-test": { data: string };
  "DELETE /kvorum/nodes/{}/root-mail": { data: null };
  "GET /kvorum/nodes/{}/root-mail": { data: { enabled: 0 | 1 } };
  "POST /kvorum/nodes/{}/root-mail": { data: string };
  "GET /kvorum/nodes/{}/setup": {
    data: {
      daemon: number;
      proposal?: {
        node: string;
        has_password: 0 | 1;
        addresses: Array<string>;
        address: string;
        needs_address: 0 | 1;
        bridge: string;
        card: string;
        obstacle: string;
        caution?: "" | "public" | "wireless";
        networks?: Array<string>;
        cluster: string;
        members: Array<string>;
        identifiers: Array<string>;
        storages: Array<{ storage: string; type: string; group: string }>;
        sources: Array<{
          name: string;
          kind: "disk" | "group" | "pool";
          size: number;
          model: string;
          serial: string;
          wwn: string;
          holds: Array<string>;
        }>;
        pooled: Array<string>;
        installed: Array<"lvmthin" | "zfspool">;
        targets: Array<string>;
        has_heartbeat?: 0 | 1;
        public?: { firewall: 0 | 1; second_factor: 0 | 1 };
      };
    };
  };
  "POST /kvorum/nodes/{}/setup/address": { data: null };
  "POST /kvorum/nodes/{}/setup/storage": { data: string };
  "GET /kvorum/nodes/{}/sleep": {
    data: {
      obstacles: Array<{ code: string; message: string; values: { [key: string]: string } }>;
      notes: Array<{ code: string; message: string; values: { [key: string]: string } }>;
      wake?: string;
      can_wake: 0 | 1;
    };
  };
  "POST /kvorum/nodes/{}/sleep": { data: string };
  "GET /kvorum/nodes/{}/snapshot-jobs": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/snapshot-jobs/{}": { data: Array<{ name: string; subdir: string }> };
  "POST /kvorum/nodes/{}/snapshot-jobs/{}/run": { data: string };
  "DELETE /kvorum/nodes/{}/snapshot-jobs/{}/snapshots": { data: string };
  "GET /kvorum/nodes/{}/storage": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/storage/{}": { data: Array<{ name: string; subdir: string }> };
  "GET /kvorum/nodes/{}/storage/{}/isos": {
    data: Array<{
      volid: string;
      title: string;
      ostype: string;
      memory: number;
      disk: number;
      drivers: 0 | 1;
      cpu?: string;
      architecture?: string;
    }>;
  };
  "POST /kvorum/nodes/{}/storage/{}/repair": { data: string };
  "GET /kvorum/nodes/{}/storage/{}/usage": {
    data: {
      total: number;
      used: number;
      avail: number;
      guests: Array<{
        vmid: number;
        gone: 0 | 1;
        disks: number;
        history: number;
        replicas: number;
        backups: number;
      }>;
      files: number;
      other: number;
      measured: "all" | "without-history" | "nothing";
      overlaps: 0 | 1;
    };
  };
  "DELETE /kvorum/nodes/{}/templates": { data: null };
  "GET /kvorum/nodes/{}/updates": {
    data: {
      refresh: { attempted?: number; succeeded?: number; error?: string };
      pending?: {
        count: number;
        removals: Array<string>;
        "kept-back": Array<string>;
        "reboot-likely": 0 | 1;
        refusal?: string;
      };
      error?: string;
      installation?: {
        upid: string;
        status: "running" | "ok" | "failed";
        message?: string;
        endtime?: number;
      };
      reboot: {
        needed: 0 | 1;
        reasons: Array<string>;
        "running-kernel": string;
        "newer-kernel"?: string;
        packages: Array<string>;
        obstacle?: string;
      };
      "old-qemu": Array<number>;
    };
  };
  "POST /kvorum/nodes/{}/updates": { data: string };
  "GET /kvorum/nodes/{}/vm-images": {
    data: Array<{
      image: string;
      title: string;
      user: string;
      cloudinit: 0 | 1;
      signed: 0 | 1;
      cached: 0 | 1;
      error?: string;
    }>;
  };
  "DELETE /kvorum/nodes/{}/vm-images/{}": { data: string };
  "GET /kvorum/nodes/{}/volume-path": { data: string };
  "GET /kvorum/orphaned-copies": { data: Array<{ vmid: number }> };
  "GET /kvorum/quorum": {
    data: {
      quorate: 0 | 1;
      writable: 0 | 1;
      total: number;
      present: number;
      needed: number;
      may_fail: number;
      fatal: Array<string>;
      missing: Array<string>;
      losses: Array<Array<{ count: number; of: Array<string> }>>;
      returns: Array<Array<{ count: number; of: Array<string> }>>;
      cautions: Array<{ kind: string; sentence: string; node?: string }>;
      sentence: string;
      sentences: Array<string>;
      reason?: string;
      awaits_vote?: 0 | 1;
      refused?: { [key: string]: string };
    };
  };
  "GET /kvorum/snapshot-jobs": {
    data: Array<{
      id: string;
      vmid?: string;
      all?: 0 | 1;
      exclude?: string;
      pool?: string;
      schedule?: string;
      "prune-snapshots"?: string;
      enabled: 0 | 1;
      comment?: string;
      snapshots?: number;
      digest?: string;
      "next-run"?: number;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /kvorum/snapshot-jobs": { data: null };
  "DELETE /kvorum/snapshot-jobs/{}": { data: null };
  "GET /kvorum/snapshot-jobs/{}": {
    data: {
      id: string;
      vmid?: string;
      all?: 0 | 1;
      exclude?: string;
      pool?: string;
      schedule?: string;
      "prune-snapshots"?: string;
      enabled: 0 | 1;
      comment?: string;
      snapshots?: number;
      digest?: string;
      "next-run"?: number;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /kvorum/snapshot-jobs/{}": { data: null };
  "GET /kvorum/storage-kinds": {
    data: Array<{
      type: string;
      title: string;
      place: string;
      content: Array<string>;
      default_content: Array<string>;
      encrypted: 0 | 1;
      capabilities: {
        shared: 0 | 1;
        files: 0 | 1;
        formats: Array<string>;
        snapshots: Array<string>;
        clones: Array<string>;
      };
      settings: Array<{
        key: string;
        type: "string" | "boolean" | "integer" | "secret" | "secret-text" | "key";
        label: string;
        description: string;
        required: 0 | 1;
        fixed: 0 | 1;
        advanced: 0 | 1;
        choices: Array<string>;
        example: string;
        default: string;
        suggested: string;
        needs: Array<string>;
        only_if?: { key: string; prefixes: Array<string> };
        scan?: {
          method: string;
          field: string;
          parameters: { [key: string]: string };
        };
      }>;
    }>;
  };
  "GET /nodes": {
    data: Array<{
      "kvorum-state"?: "online" | "offline" | "unknown" | "joining" | "rebooting" | "off" | "asleep" | "returning" | "maintenance";
      "kvorum-maintenance"?: 0 | 1;
      "kvorum-away"?: "reboot" | "off" | "sleep";
      "kvorum-until"?: number;
      id: string;
      type: "node";
      node: string;
      level: string;
      status: string;
      cpu?: number;
      maxcpu?: number;
      mem?: number;
      maxmem?: number;
      disk?: number;
      maxdisk?: number;
      uptime?: number;
      ssl_fingerprint?: string;
    }>;
  };
  "GET /nodes/{}": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/aplinfo": {
    data: Array<{
      template: string;
      package: string;
      version: string;
      os: string;
      architecture: string;
      section: string;
      type: string;
      headline: string;
      description: string;
      location: string;
      size: number;
      sha256sum: string;
    }>;
  };
  "POST /nodes/{}/aplinfo": { data: string };
  "GET /nodes/{}/apt": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/apt/changelog": { data: string };
  "GET /nodes/{}/apt/repositories": {
    data: {
      digest: string;
      files: Array<{
        path: string;
        "file-type": "list" | "sources";
        digest: Array<number>;
        repositories: Array<{
          Types: Array<"deb" | "deb-src">;
          URIs: Array<string>;
          Suites: Array<string>;
          Components: Array<string>;
          Options?: Array<{ Key: string; Values: Array<string> }>;
          Comment?: string;
          FileType: "list" | "sources";
          Enabled: 0 | 1;
        }>;
      }>;
      errors: Array<{ path: string; error: string }>;
      infos: Array<{ path: string; index: string; kind: string; message: string }>;
      "standard-repos": Array<{ handle: string; name: string }>;
    };
  };
  "GET /nodes/{}/apt/update": {
    data: Array<{
      Package: string;
      Title: string;
      Description: string;
      Origin: string;
      OldVersion?: string;
      Version: string;
      Arch: string;
      Section: string;
      Priority: string;
    }>;
  };
  "POST /nodes/{}/apt/update": { data: string };
  "GET /nodes/{}/capabilities": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/capabilities/qemu": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/capabilities/qemu/cpu": { data: Array<{ name: string; vendor: string; custom: 0 | 1 }> };
  "GET /nodes/{}/capabilities/qemu/machines": { data: Array<{ id: string; type: string; version: string }> };
  "GET /nodes/{}/ceph": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/ceph/status": {
    data: {
      fsid?: string;
      health?: {
        status: string;
        checks: {
          [key: string]: { severity: string; summary: { message: string }; muted?: 0 | 1 };
        };
      };
    };
  };
  "GET /nodes/{}/certificates": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/certificates/acme": { data: Array<{ name: string; subdir: string }> };
  "DELETE /nodes/{}/certificates/acme/certificate": { data: string };
  "POST /nodes/{}/certificates/acme/certificate": { data: string };
  "PUT /nodes/{}/certificates/acme/certificate": { data: string };
  "DELETE /nodes/{}/certificates/custom": { data: null };
  "POST /nodes/{}/certificates/custom": {
    data: {
      filename: string;
      pem: string;
      san?: Array<string>;
      fingerprint?: string;
      subject?: string;
      issuer?: string;
      notbefore?: number;
      notafter?: number;
      "public-key-type"?: string;
      "public-key-bits"?: number;
    };
  };
  "GET /nodes/{}/certificates/info": {
    data: Array<{
      filename: string;
      pem: string;
      san?: Array<string>;
      fingerprint?: string;
      subject?: string;
      issuer?: string;
      notbefore?: number;
      notafter?: number;
      "public-key-type"?: string;
      "public-key-bits"?: number;
    }>;
  };
  "PUT /nodes/{}/config": { data: null };
  "GET /nodes/{}/disks": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/disks/directory": {
    data: Array<{
      unitfile: string;
      path: string;
      device: string;
      type: string;
      options: string;
    }>;
  };
  "POST /nodes/{}/disks/directory": { data: string };
  "DELETE /nodes/{}/disks/directory/{}": { data: string };
  "POST /nodes/{}/disks/initgpt": { data: string };
  "GET /nodes/{}/disks/list": {
    data: Array<{
      used?: string;
      parent?: string;
      type?: string;
      vendor?: string;
      model?: string;
      serial?: string;
      wwn?: string;
      health?: string;
      vmid?: string;
      signs?: string;
      wearout?: number | string;
      devpath: string;
      size: number;
      gpt: 0 | 1;
      mounted: 0 | 1;
      osdid: number;
      "osdid-list": Array<number>;
    }>;
  };
  "POST /nodes/{}/disks/lvm": { data: string };
  "DELETE /nodes/{}/disks/lvm/{}": { data: string };
  "POST /nodes/{}/disks/lvmthin": { data: string };
  "DELETE /nodes/{}/disks/lvmthin/{}": { data: string };
  "GET /nodes/{}/disks/smart": {
    data: {
      type?: string;
      text?: string;
      attributes?: Array<{
        id: string;
        name: string;
        value: number;
        normalized: number;
        worst: number;
        threshold: number;
        raw: string;
        flags: string;
        fail: string;
      }>;
      health: string;
    };
  };
  "PUT /nodes/{}/disks/wipedisk": { data: string };
  "POST /nodes/{}/disks/zfs": { data: string };
  "DELETE /nodes/{}/disks/zfs/{}": { data: string };
  "PUT /nodes/{}/dns": { data: null };
  "GET /nodes/{}/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/firewall/log": { data: Array<{ n: number; t: string }>; total?: number };
  "GET /nodes/{}/firewall/options": {
    data: {
      digest: string;
      log_level_in?: string;
      log_level_out?: string;
      ndp?: 0 | 1;
      enable: 0 | 1;
      log_level_forward?: string;
      nosmurfs?: 0 | 1;
      smurf_log_level?: string;
      tcpflags?: 0 | 1;
      tcp_flags_log_level?: string;
      protection_synflood?: 0 | 1;
      protection_synflood_rate?: number | string;
      protection_synflood_burst?: number | string;
      nf_conntrack_allow_invalid?: 0 | 1;
      nf_conntrack_max?: number | string;
      nf_conntrack_tcp_timeout_established?: number | string;
      nf_conntrack_tcp_timeout_syn_recv?: number | string;
      nf_conntrack_helpers?: string;
      log_nf_conntrack?: 0 | 1;
      nftables?: 0 | 1;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /nodes/{}/firewall/options": { data: null };
  "GET /nodes/{}/firewall/rules": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: number;
    }>;
  };
  "POST /nodes/{}/firewall/rules": { data: null };
  "DELETE /nodes/{}/firewall/rules/{}": { data: null };
  "GET /nodes/{}/firewall/rules/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: string;
    };
  };
  "PUT /nodes/{}/firewall/rules/{}": { data: null };
  "GET /nodes/{}/hardware/pci": {
    data: Array<{
      id: string;
      class?: string;
      vendor?: string;
      device?: string;
      vendor_name?: string;
      device_name?: string;
      subsystem_vendor?: string;
      subsystem_device?: string;
      subsystem_vendor_name?: string;
      "kvorum-driver"?: string;
      "kvorum-obstacle"?: string;
      iommugroup?: number;
      "kvorum-vmid"?: number;
      mdev?: 0 | 1;
    }>;
  };
  "GET /nodes/{}/hardware/pci/{}/mdev": {
    data: Array<{ type: string; available: number; name: string; description: string }>;
  };
  "GET /nodes/{}/hardware/usb": {
    data: Array<{
      busnum: number;
      devnum: number;
      level: number;
      port: number;
      class: number;
      vendid: string;
      prodid: string;
      speed: string;
      usbpath?: string;
      manufacturer?: string;
      product?: string;
      serial?: string;
    }>;
  };
  "POST /nodes/{}/hosts": { data: null };
  "GET /nodes/{}/journal": { data: Array<string> };
  "POST /nodes/{}/lxc": { data: string };
  "DELETE /nodes/{}/lxc/{}": { data: string };
  "POST /nodes/{}/lxc/{}/clone": { data: string };
  "GET /nodes/{}/lxc/{}/config": {
    data: {
      digest: string;
      cpulimit?: string;
      description?: string;
      "kvorum-trouble"?: string;
      lxc?: Array<Array<string>>;
      [key: string]: string | number;
    };
  };
  "PUT /nodes/{}/lxc/{}/config": { data: null };
  "GET /nodes/{}/lxc/{}/feature": {
    data: {
      hasFeature: 0 | 1;
      nodes: Array<string>;
      "kvorum-convert"?: Array<{ disk: string; storage: string; format: string }>;
      "kvorum-no-memory"?: 0 | 1;
    };
  };
  "GET /nodes/{}/lxc/{}/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/lxc/{}/firewall/aliases": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
      cidr: string;
      ipversion: number;
    }>;
  };
  "POST /nodes/{}/lxc/{}/firewall/aliases": { data: null };
  "DELETE /nodes/{}/lxc/{}/firewall/aliases/{}": { data: null };
  "GET /nodes/{}/lxc/{}/firewall/aliases/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
      cidr: string;
      ipversion: number;
    };
  };
  "PUT /nodes/{}/lxc/{}/firewall/aliases/{}": { data: null };
  "GET /nodes/{}/lxc/{}/firewall/ipset": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
    }>;
  };
  "POST /nodes/{}/lxc/{}/firewall/ipset": { data: null };
  "DELETE /nodes/{}/lxc/{}/firewall/ipset/{}": { data: null };
  "GET /nodes/{}/lxc/{}/firewall/ipset/{}": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      cidr: string;
      nomatch?: 0 | 1;
    }>;
  };
  "POST /nodes/{}/lxc/{}/firewall/ipset/{}": { data: null };
  "DELETE /nodes/{}/lxc/{}/firewall/ipset/{}/{}": { data: null };
  "GET /nodes/{}/lxc/{}/firewall/ipset/{}/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      cidr: string;
      nomatch?: 0 | 1;
    };
  };
  "PUT /nodes/{}/lxc/{}/firewall/ipset/{}/{}": { data: null };
  "GET /nodes/{}/lxc/{}/firewall/log": { data: Array<{ n: number; t: string }>; total?: number };
  "GET /nodes/{}/lxc/{}/firewall/options": {
    data: {
      digest: string;
      log_level_in?: string;
      log_level_out?: string;
      ndp?: 0 | 1;
      policy_in?: string;
      policy_out?: string;
      enable: 0 | 1;
      dhcp?: 0 | 1;
      radv?: 0 | 1;
      macfilter?: 0 | 1;
      ipfilter?: 0 | 1;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /nodes/{}/lxc/{}/firewall/options": { data: null };
  "GET /nodes/{}/lxc/{}/firewall/refs": {
    data: Array<{
      type: "alias" | "ipset";
      name: string;
      ref: string;
      scope: string;
      comment?: string;
    }>;
  };
  "GET /nodes/{}/lxc/{}/firewall/rules": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: number;
    }>;
  };
  "POST /nodes/{}/lxc/{}/firewall/rules": { data: null };
  "DELETE /nodes/{}/lxc/{}/firewall/rules/{}": { data: null };
  "GET /nodes/{}/lxc/{}/firewall/rules/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: string;
    };
  };
  "PUT /nodes/{}/lxc/{}/firewall/rules/{}": { data: null };
  "GET /nodes/{}/lxc/{}/interfaces": {
    data: Array<{
      name: string;
      hwaddr: string;
      "hardware-address": string;
      inet?: string;
      inet6?: string;
      "ip-addresses": Array<{ "ip-address": string; "ip-address-type": string; prefix: string }>;
    }>;
  };
  "GET /nodes/{}/lxc/{}/migrate": {
    data: {
      running: boolean;
      local_disks: Array<{ volid: string; cdrom: boolean; is_unused: boolean; size: number }>;
      local_resources: Array<string>;
      "mapped-resources": Array<string>;
      "mapped-resource-info": { [key: string]: { name: string } };
      "has-dbus-vmstate": boolean;
      warnings: {
        [key: string]: Array<{
          code: string;
          message: string;
          remedy: string;
          key?: string;
          value?: string;
        }>;
      };
      unknown: {
        [key: string]: Array<{
          code: string;
          message: string;
          remedy: string;
          key?: string;
          value?: string;
        }>;
      };
      allowed_nodes: Array<string>;
      not_allowed_nodes: {
        [key: string]: {
          unavailable_storages: Array<string>;
          obstacles: Array<{
            code: string;
            message: string;
            remedy: string;
            key?: string;
            value?: string;
          }>;
        };
      };
    };
  };
  "POST /nodes/{}/lxc/{}/migrate": { data: string };
  "POST /nodes/{}/lxc/{}/move_volume": { data: string };
  "GET /nodes/{}/lxc/{}/pending": {
    data: Array<{
      key: string;
      value?: string | number;
      pending?: string | number;
      delete?: 1 | 2;
    }>;
  };
  "PUT /nodes/{}/lxc/{}/resize": { data: string };
  "GET /nodes/{}/lxc/{}/rrd": { data: { filename: string } };
  "GET /nodes/{}/lxc/{}/rrddata": {
    data: Array<{
      maxcpu?: number;
      cpu?: number;
      maxmem?: number;
      mem?: number;
      maxdisk?: number;
      disk?: number;
      netin?: number;
      netout?: number;
      diskread?: number;
      diskwrite?: number;
      time: number;
    }>;
  };
  "GET /nodes/{}/lxc/{}/snapshot": {
    data: Array<{
      name: string;
      description: string;
      vmstate?: 0 | 1;
      snaptime?: number;
      parent?: string;
      snapstate?: string;
      digest?: string;
      running?: number;
    }>;
  };
  "POST /nodes/{}/lxc/{}/snapshot": { data: string };
  "DELETE /nodes/{}/lxc/{}/snapshot/{}": { data: string };
  "GET /nodes/{}/lxc/{}/snapshot/{}": { data: Array<{ [key: string]: string }> };
  "PUT /nodes/{}/lxc/{}/snapshot/{}/config": { data: null };
  "POST /nodes/{}/lxc/{}/snapshot/{}/rollback": { data: string };
  "GET /nodes/{}/lxc/{}/status/current": {
    data: {
      vmid: number;
      type: "lxc";
      name: string;
      status: "running" | "stopped";
      qmpstatus: string;
      cpu: number;
      cpus: number;
      mem: number;
      maxmem: number;
      swap: number;
      maxswap: number;
      disk: number;
      maxdisk: number;
      diskread: number;
      diskwrite: number;
      netin: number;
      netout: number;
      uptime: number;
      pid?: number;
      template?: 0 | 1;
      lock?: string;
      tags?: string;
      "kvorum-application"?: 0 | 1;
      "kvorum-trouble"?: string;
      "kvorum-crashed"?: number;
      "kvorum-ha-paused"?: 0 | 1;
      "kvorum-last-crash"?: {
        time: number;
        cause: "killed" | "signal" | "exit" | "reboot-failed" | "unknown";
        number: number;
        with_node?: 0 | 1;
      };
      "kvorum-limits"?: string;
      "kvorum-backup-progress"?: number;
      ha?: { managed: 0 | 1; state?: string };
    };
  };
  "POST /nodes/{}/lxc/{}/status/reboot": { data: string };
  "POST /nodes/{}/lxc/{}/status/resume": { data: string };
  "POST /nodes/{}/lxc/{}/status/shutdown": { data: string };
  "POST /nodes/{}/lxc/{}/status/start": { data: string };
  "POST /nodes/{}/lxc/{}/status/stop": { data: string };
  "POST /nodes/{}/lxc/{}/status/suspend": { data: string };
  "POST /nodes/{}/lxc/{}/template": { data: null };
  "POST /nodes/{}/lxc/{}/termproxy": { data: { port: number; ticket: string; upid: string; user: string } };
  "POST /nodes/{}/migrateall": { data: string };
  "DELETE /nodes/{}/network": { data: null };
  "GET /nodes/{}/network": {
    data: Array<{
      iface: string;
      type: string;
      address?: string;
      address6?: string;
      autostart?: 0 | 1;
      "bond-primary"?: string;
      bond_mode?: string;
      bond_xmit_hash_policy?: string;
      bridge_ports?: string;
      bridge_vids?: string;
      bridge_vlan_aware?: 0 | 1;
      cidr?: string;
      cidr6?: string;
      comments?: string;
      comments6?: string;
      gateway?: string;
      gateway6?: string;
      mtu?: string;
      netmask?: string;
      netmask6?: string;
      ovs_bonds?: string;
      ovs_bridge?: string;
      ovs_options?: string;
      ovs_ports?: string;
      ovs_tag?: string;
      slaves?: string;
      "vlan-id"?: string;
      "vlan-raw-device"?: string;
      priority: number;
      families: Array<string>;
      active?: 0 | 1;
      exists?: 0 | 1;
      method?: string;
      method6?: string;
      options?: Array<string>;
      options6?: Array<string>;
    }>;
    changes?: string;
    total?: number;
  };
  "POST /nodes/{}/network": { data: null };
  "PUT /nodes/{}/network": { data: string };
  "DELETE /nodes/{}/network/{}": { data: null };
  "GET /nodes/{}/network/{}": {
    data: {
      iface: string;
      type: string;
      address?: string;
      address6?: string;
      autostart?: 0 | 1;
      "bond-primary"?: string;
      bond_mode?: string;
      bond_xmit_hash_policy?: string;
      bridge_ports?: string;
      bridge_vids?: string;
      bridge_vlan_aware?: 0 | 1;
      cidr?: string;
      cidr6?: string;
      comments?: string;
      comments6?: string;
      gateway?: string;
      gateway6?: string;
      mtu?: string;
      netmask?: string;
      netmask6?: string;
      ovs_bonds?: string;
      ovs_bridge?: string;
      ovs_options?: string;
      ovs_ports?: string;
      ovs_tag?: string;
      slaves?: string;
      "vlan-id"?: string;
      "vlan-raw-device"?: string;
      priority: number;
      families: Array<string>;
      active?: 0 | 1;
      exists?: 0 | 1;
      method?: string;
      method6?: string;
      options?: Array<string>;
      options6?: Array<string>;
    };
  };
  "PUT /nodes/{}/network/{}": { data: null };
  "POST /nodes/{}/qemu": { data: string };
  "DELETE /nodes/{}/qemu/{}": { data: string };
  "GET /nodes/{}/qemu/{}/agent/exec-status": {
    data: {
      exited: 0 | 1;
      exitcode?: number;
      signal?: number;
      "out-data"?: string;
      "err-data"?: string;
      "out-truncated"?: 0 | 1;
      "err-truncated"?: boolean;
    };
  };
  "GET /nodes/{}/qemu/{}/agent/file-read": {
    data: { content: string; "bytes-read": number; truncated?: boolean };
  };
  "POST /nodes/{}/qemu/{}/agent/file-write": { data: null };
  "GET /nodes/{}/qemu/{}/agent/get-memory-blocks": {
    data: {
      result: Array<{
        "phys-index": number;
        online: boolean;
        "can-offline"?: boolean;
        [key: string]: unknown;
      }>;
    };
  };
  "GET /nodes/{}/qemu/{}/agent/get-vcpus": {
    data: {
      result: Array<{
        "logical-id": number;
        online: boolean;
        "can-offline"?: boolean;
        [key: string]: unknown;
      }>;
    };
  };
  "GET /nodes/{}/qemu/{}/agent/info": {
    data: {
      result: {
        version: string;
        supported_commands: Array<{
          name: string;
          enabled: boolean;
          "success-response": boolean;
          [key: string]: unknown;
        }>;
        [key: string]: unknown;
      };
    };
  };
  "GET /nodes/{}/qemu/{}/agent/network-get-interfaces": {
    data: {
      result: Array<{
        name: string;
        "hardware-address"?: string;
        "ip-addresses"?: Array<{ "ip-address": string; "ip-address-type"?: string; prefix?: number }>;
        [key: string]: unknown;
      }>;
    };
  };
  "POST /nodes/{}/qemu/{}/clone": { data: string };
  "GET /nodes/{}/qemu/{}/cloudinit": {
    data: Array<{
      key: string;
      value?: string | number;
      pending?: string | number;
      delete?: 1 | 2;
    }>;
  };
  "PUT /nodes/{}/qemu/{}/cloudinit": { data: null };
  "GET /nodes/{}/qemu/{}/cloudinit/dump": { data: string };
  "GET /nodes/{}/qemu/{}/config": {
    data: {
      digest: string;
      description?: string;
      "kvorum-trouble"?: string;
      [key: string]: string | number;
    };
  };
  "POST /nodes/{}/qemu/{}/config": { data: string };
  "PUT /nodes/{}/qemu/{}/config": { data: null };
  "GET /nodes/{}/qemu/{}/feature": {
    data: {
      hasFeature: 0 | 1;
      nodes: Array<string>;
      "kvorum-convert"?: Array<{ disk: string; storage: string; format: string }>;
      "kvorum-no-memory"?: 0 | 1;
    };
  };
  "GET /nodes/{}/qemu/{}/firewall": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/qemu/{}/firewall/aliases": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
      cidr: string;
      ipversion: number;
    }>;
  };
  "POST /nodes/{}/qemu/{}/firewall/aliases": { data: null };
  "DELETE /nodes/{}/qemu/{}/firewall/aliases/{}": { data: null };
  "GET /nodes/{}/qemu/{}/firewall/aliases/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
      cidr: string;
      ipversion: number;
    };
  };
  "PUT /nodes/{}/qemu/{}/firewall/aliases/{}": { data: null };
  "GET /nodes/{}/qemu/{}/firewall/ipset": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      name: string;
    }>;
  };
  "POST /nodes/{}/qemu/{}/firewall/ipset": { data: null };
  "DELETE /nodes/{}/qemu/{}/firewall/ipset/{}": { data: null };
  "GET /nodes/{}/qemu/{}/firewall/ipset/{}": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      cidr: string;
      nomatch?: 0 | 1;
    }>;
  };
  "POST /nodes/{}/qemu/{}/firewall/ipset/{}": { data: null };
  "DELETE /nodes/{}/qemu/{}/firewall/ipset/{}/{}": { data: null };
  "GET /nodes/{}/qemu/{}/firewall/ipset/{}/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      cidr: string;
      nomatch?: 0 | 1;
    };
  };
  "PUT /nodes/{}/qemu/{}/firewall/ipset/{}/{}": { data: null };
  "GET /nodes/{}/qemu/{}/firewall/log": { data: Array<{ n: number; t: string }>; total?: number };
  "GET /nodes/{}/qemu/{}/firewall/options": {
    data: {
      digest: string;
      log_level_in?: string;
      log_level_out?: string;
      ndp?: 0 | 1;
      policy_in?: string;
      policy_out?: string;
      enable: 0 | 1;
      dhcp?: 0 | 1;
      radv?: 0 | 1;
      macfilter?: 0 | 1;
      ipfilter?: 0 | 1;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /nodes/{}/qemu/{}/firewall/options": { data: null };
  "GET /nodes/{}/qemu/{}/firewall/refs": {
    data: Array<{
      type: "alias" | "ipset";
      name: string;
      ref: string;
      scope: string;
      comment?: string;
    }>;
  };
  "GET /nodes/{}/qemu/{}/firewall/rules": {
    data: Array<{
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: number;
    }>;
  };
  "POST /nodes/{}/qemu/{}/firewall/rules": { data: null };
  "DELETE /nodes/{}/qemu/{}/firewall/rules/{}": { data: null };
  "GET /nodes/{}/qemu/{}/firewall/rules/{}": {
    data: {
      digest: string;
      comment?: string;
      "kvorum-trouble"?: string;
      "icmp-type"?: string;
      "kvorum-line"?: string;
      type: string;
      action: string;
      enable: number;
      macro?: string;
      iface?: string;
      source?: string;
      dest?: string;
      proto?: string;
      dport?: string;
      sport?: string;
      log?: string;
      ipversion?: number;
      pos: string;
    };
  };
  "PUT /nodes/{}/qemu/{}/firewall/rules/{}": { data: null };
  "GET /nodes/{}/qemu/{}/migrate": {
    data: {
      running: boolean;
      local_disks: Array<{ volid: string; cdrom: boolean; is_unused: boolean; size: number }>;
      local_resources: Array<string>;
      "mapped-resources": Array<string>;
      "mapped-resource-info": { [key: string]: { name: string } };
      "has-dbus-vmstate": boolean;
      warnings: {
        [key: string]: Array<{
          code: string;
          message: string;
          remedy: string;
          key?: string;
          value?: string;
        }>;
      };
      unknown: {
        [key: string]: Array<{
          code: string;
          message: string;
          remedy: string;
          key?: string;
          value?: string;
        }>;
      };
      allowed_nodes: Array<string>;
      not_allowed_nodes: {
        [key: string]: {
          unavailable_storages: Array<string>;
          obstacles: Array<{
            code: string;
            message: string;
            remedy: string;
            key?: string;
            value?: string;
          }>;
        };
      };
    };
  };
  "POST /nodes/{}/qemu/{}/migrate": { data: string };
  "POST /nodes/{}/qemu/{}/monitor": { data: string };
  "POST /nodes/{}/qemu/{}/move_disk": { data: string };
  "GET /nodes/{}/qemu/{}/pending": {
    data: Array<{
      key: string;
      value?: string | number;
      pending?: string | number;
      delete?: 1 | 2;
    }>;
  };
  "PUT /nodes/{}/qemu/{}/resize": { data: string };
  "GET /nodes/{}/qemu/{}/rrd": { data: { filename: string } };
  "GET /nodes/{}/qemu/{}/rrddata": {
    data: Array<{
      maxcpu?: number;
      cpu?: number;
      maxmem?: number;
      mem?: number;
      maxdisk?: number;
      disk?: number;
      netin?: number;
      netout?: number;
      diskread?: number;
      diskwrite?: number;
      time: number;
    }>;
  };
  "PUT /nodes/{}/qemu/{}/sendkey": { data: null };
  "GET /nodes/{}/qemu/{}/snapshot": {
    data: Array<{
      name: string;
      description: string;
      vmstate?: 0 | 1;
      snaptime?: number;
      parent?: string;
      snapstate?: string;
      digest?: string;
      running?: number;
    }>;
  };
  "POST /nodes/{}/qemu/{}/snapshot": { data: string };
  "DELETE /nodes/{}/qemu/{}/snapshot/{}": { data: string };
  "GET /nodes/{}/qemu/{}/snapshot/{}": { data: Array<{ [key: string]: string }> };
  "PUT /nodes/{}/qemu/{}/snapshot/{}/config": { data: null };
  "POST /nodes/{}/qemu/{}/snapshot/{}/rollback": { data: string };
  "POST /nodes/{}/qemu/{}/spiceproxy": {
    data: {
      type: string;
      title: string;
      host: string;
      proxy: string;
      "tls-port": number;
      "host-subject": string;
      ca: string;
      password: string;
      "delete-this-file": number;
      "secure-attention": string;
      "release-cursor": string;
      "toggle-fullscreen": string;
    };
  };
  "GET /nodes/{}/qemu/{}/status/current": {
    data: {
      vmid: number;
      name: string;
      status: "running" | "stopped";
      qmpstatus: string;
      cpu: number;
      cpus: number;
      mem: number;
      maxmem: number;
      disk: number;
      maxdisk: number;
      uptime: number;
      diskread: number;
      diskwrite: number;
      netin: number;
      netout: number;
      pid?: number;
      memhost?: number;
      freemem?: number;
      balloon?: number;
      ballooninfo?: {
        actual: number;
        max_mem: number;
        last_update?: number;
        total_mem?: number;
        free_mem?: number;
        mem_swapped_in?: number;
        mem_swapped_out?: number;
        major_page_faults?: number;
        minor_page_faults?: number;
      };
      template?: 0 | 1;
      agent?: 0 | 1;
      serial?: 0 | 1;
      lock?: string;
      tags?: string;
      "running-machine"?: string;
      "running-qemu"?: string;
      "kvorum-trouble"?: string;
      "kvorum-crashed"?: number;
      "kvorum-ha-paused"?: 0 | 1;
      "kvorum-last-crash"?: {
        time: number;
        cause: "killed" | "signal" | "exit" | "reboot-failed" | "unknown";
        number: number;
        with_node?: 0 | 1;
      };
      "kvorum-limits"?: string;
      "kvorum-backup-progress"?: number;
      ha?: { managed: 0 | 1; state?: string };
    };
  };
  "POST /nodes/{}/qemu/{}/status/reboot": { data: string };
  "POST /nodes/{}/qemu/{}/status/reset": { data: string };
  "POST /nodes/{}/qemu/{}/status/resume": { data: string };
  "POST /nodes/{}/qemu/{}/status/shutdown": { data: string };
  "POST /nodes/{}/qemu/{}/status/start": { data: string };
  "POST /nodes/{}/qemu/{}/status/stop": { data: string };
  "POST /nodes/{}/qemu/{}/status/suspend": { data: string };
  "POST /nodes/{}/qemu/{}/template": { data: string };
  "POST /nodes/{}/qemu/{}/termproxy": { data: { port: number; ticket: string; upid: string; user: string } };
  "PUT /nodes/{}/qemu/{}/unlink": { data: null };
  "POST /nodes/{}/qemu/{}/vncproxy": {
    data: {
      port: number;
      ticket: string;
      upid: string;
      user: string;
      cert: string;
      password?: string;
    };
  };
  "GET /nodes/{}/query-oci-repo-tags": { data: Array<string> };
  "GET /nodes/{}/query-url-metadata": { data: { filename?: string; mimetype?: string; size?: number } };
  "GET /nodes/{}/replication": {
    data: Array<{
      id: string;
      type: string;
      target?: string;
      mode?: string;
      schedule?: string;
      rate?: number | string;
      points?: number | string;
      "prune-points"?: string;
      "boot-test"?: string;
      trim?: string;
      verify?: string;
      freeze?: 0 | 1;
      disable?: 0 | 1;
      comment?: string;
      source?: string;
      remove_job?: string;
      guest: number;
      jobnum: number;
      digest?: string;
      vmtype: string;
      last_sync?: number;
      last_try?: number;
      next_sync?: number;
      fail_count?: number;
      pid?: number;
      duration?: number;
      error?: string;
      catching_up?: number;
      phase?: "comparing" | "sending";
      remaining?: number;
      verified?: number;
      replica_state?: "complete" | "behind" | "unusable" | "unknown";
      replica_text?: string;
      replica_unusable?: string;
      replica_neglect?: string;
      replica_behind?: number;
      replica_time?: number;
      sync_state?: "in-sync" | "catching-up" | "alone" | "stopped";
      sync_text?: string;
      sync_since?: number;
      sync_percent?: number;
      sync_reason?: string;
      boot_tested?: number;
      boot_ok?: 0 | 1;
      boot_text?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /nodes/{}/replication/{}/schedule_now": { data: string };
  "GET /nodes/{}/replication/{}/status": {
    data: {
      id: string;
      type: string;
      target?: string;
      mode?: string;
      schedule?: string;
      rate?: number | string;
      points?: number | string;
      "prune-points"?: string;
      "boot-test"?: string;
      trim?: string;
      verify?: string;
      freeze?: 0 | 1;
      disable?: 0 | 1;
      comment?: string;
      source?: string;
      remove_job?: string;
      guest: number;
      jobnum: number;
      digest?: string;
      vmtype: string;
      last_sync?: number;
      last_try?: number;
      next_sync?: number;
      fail_count?: number;
      pid?: number;
      duration?: number;
      error?: string;
      catching_up?: number;
      phase?: "comparing" | "sending";
      remaining?: number;
      verified?: number;
      replica_state?: "complete" | "behind" | "unusable" | "unknown";
      replica_text?: string;
      replica_unusable?: string;
      replica_neglect?: string;
      replica_behind?: number;
      replica_time?: number;
      sync_state?: "in-sync" | "catching-up" | "alone" | "stopped";
      sync_text?: string;
      sync_since?: number;
      sync_percent?: number;
      sync_reason?: string;
      boot_tested?: number;
      boot_ok?: 0 | 1;
      boot_text?: string;
      "kvorum-trouble"?: string;
    };
  };
  "GET /nodes/{}/report": { data: string };
  "GET /nodes/{}/rrd": { data: { filename: string } };
  "GET /nodes/{}/rrddata": {
    data: Array<{
      loadavg?: number;
      maxcpu?: number;
      cpu?: number;
      iowait?: number;
      memtotal?: number;
      memused?: number;
      memavailable?: number;
      swaptotal?: number;
      swapused?: number;
      roottotal?: number;
      rootused?: number;
      pressurecpusome?: number;
      pressureiosome?: number;
      pressureiofull?: number;
      pressurememorysome?: number;
      pressurememoryfull?: number;
      netin?: number;
      netout?: number;
      time: number;
    }>;
  };
  "GET /nodes/{}/scan": { data: Array<{ [key: string]: string }> };
  "GET /nodes/{}/scan/cifs": { data: Array<{ share: string; description: string }> };
  "GET /nodes/{}/scan/iscsi": { data: Array<{ target: string; portal: string }> };
  "GET /nodes/{}/scan/lvm": { data: Array<{ vg: string; size: number; free: number }> };
  "GET /nodes/{}/scan/lvmthin": { data: Array<{ lv: string }> };
  "GET /nodes/{}/scan/nfs": { data: Array<{ path: string; options: string }> };
  "GET /nodes/{}/scan/pbs": { data: Array<{ store: string; comment?: string }> };
  "GET /nodes/{}/scan/zfs": { data: Array<{ pool: string }> };
  "GET /nodes/{}/sdn": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/sdn/zones": {
    data: Array<{ zone: string; status: "available" | "pending" | "error" }>;
  };
  "GET /nodes/{}/sdn/zones/{}": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/sdn/zones/{}/content": {
    data: Array<{
      vnet: string;
      status: "available" | "pending" | "error";
      statusmsg?: string;
    }>;
  };
  "POST /nodes/{}/services/{}/reload": { data: string };
  "POST /nodes/{}/services/{}/restart": { data: string };
  "POST /nodes/{}/services/{}/start": { data: string };
  "POST /nodes/{}/services/{}/stop": { data: string };
  "POST /nodes/{}/spiceshell": { data: { port: number; ticket: string; upid: string; user: string } };
  "POST /nodes/{}/startall": { data: string };
  "GET /nodes/{}/status": {
    data: {
      cpu: number;
      wait: number;
      idle?: number;
      ksm: { shared: number };
      uptime: number;
      loadavg: Array<string>;
      kversion: string;
      "current-kernel": { sysname: string; release: string; version: string; machine: string };
      "boot-info": { mode: string; secureboot?: 0 | 1 };
      cpuinfo: {
        cpus: number;
        cores: number;
        sockets: number;
        model: string;
        vendor?: string;
        mhz: string;
        flags: string;
        hvm: string;
        user_hz: number;
      };
      memory: { total: number; used: number; free: number; available: number };
      swap: { total: number; used: number; free: number };
      rootfs: { total: number; used: number; free: number; avail: number };
      pveversion: string;
      kvorum: { accelerator: string };
    };
  };
  "POST /nodes/{}/status": { data: null };
  "POST /nodes/{}/stopall": { data: string };
  "GET /nodes/{}/storage": {
    data: Array<{
      storage: string;
      type: string;
      content: string;
      enabled: 0 | 1;
      shared: 0 | 1;
      active: 0 | 1;
      total: number;
      used: number;
      avail: number;
      used_fraction?: number;
      error?: string;
      notice?: string;
      formats?: { supported: Array<string>; default: string };
      select_existing?: 0 | 1;
    }>;
  };
  "GET /nodes/{}/storage/{}/content": {
    data: Array<{
      volid: string;
      content: string;
      format: string;
      size: number;
      used: number;
      vmid?: number;
      ctime: number;
      parent?: string;
      notes?: string;
      protected?: 0 | 1;
      verification?: {
        state: "ok" | "failed";
        time: number;
        text: string;
        damaged?: string;
      };
      identity?: string;
      earlier?: 0 | 1;
      encrypted?: string;
      state?: string;
      made?: {
        order: number;
        time: number;
        owner: string;
        rescue: number;
        job: string;
        user: string;
        disks: { [key: string]: string };
      };
      unreadable?: "record" | "place";
    }>;
  };
  "POST /nodes/{}/storage/{}/content": { data: string };
  "DELETE /nodes/{}/storage/{}/content/{}": { data: string };
  "POST /nodes/{}/storage/{}/content/{}": { data: string };
  "PUT /nodes/{}/storage/{}/content/{}": { data: null };
  "POST /nodes/{}/storage/{}/download-url": { data: string };
  "GET /nodes/{}/storage/{}/file-restore": { data: Array<{ name: string; subdir: string }> };
  "GET /nodes/{}/storage/{}/file-restore/list": {
    data: Array<{
      filepath: string;
      text: string;
      type: "f" | "d" | "l" | "v";
      leaf: 0 | 1;
      size?: number;
      mtime?: number;
    }>;
  };
  "GET /nodes/{}/storage/{}/import-metadata": {
    data: {
      type: string;
      source: string;
      "create-args": { [key: string]: string | number };
      disks: { [key: string]: string };
      net: { [key: string]: { model: string; macaddr?: string } };
      warnings: Array<{ type: string; key?: string }>;
    };
  };
  "POST /nodes/{}/storage/{}/oci-registry-pull": { data: string };
  "DELETE /nodes/{}/storage/{}/prunebackups": { data: string };
  "GET /nodes/{}/storage/{}/prunebackups": {
    data: Array<{
      ctime: number;
      mark: string;
      type: string;
      volid: string;
      vmid?: number;
    }>;
  };
  "GET /nodes/{}/storage/{}/rrd": { data: { filename: string } };
  "GET /nodes/{}/storage/{}/rrddata": { data: Array<{ total?: number; used?: number; time: number }> };
  "POST /nodes/{}/storage/{}/upload": { data: string };
  "POST /nodes/{}/suspendall": { data: string };
  "GET /nodes/{}/tasks": {
    data: Array<{
      upid: string;
      node: string;
      pid: number;
      pstart: number;
      starttime: number;
      type: string;
      id: string;
      user: string;
      tokenid?: string;
      endtime?: number;
      status?: string;
      cause?: { code: string; values: { [key: string]: string | number } };
      downtime_ms?: number;
    }>;
    total?: number;
  };
  "DELETE /nodes/{}/tasks/{}": { data: null };
  "GET /nodes/{}/tasks/{}": { data: Array<{ [key: string]: string }> };
  "GET /nodes/{}/tasks/{}/log": {
    data: Array<{
      n: number;
      t: string;
      cause?: { code: string; values: { [key: string]: string | number } };
    }>;
    total?: number;
  };
  "GET /nodes/{}/tasks/{}/status": {
    data: {
      upid: string;
      node: string;
      pid: number;
      pstart: number;
      starttime: number;
      type: string;
      id: string;
      user: string;
      status: string;
      tokenid?: string;
      exitstatus?: string;
      failure?: string;
      cause?: { code: string; values: { [key: string]: string | number } };
      downtime_ms?: number;
      endtime?: number;
      progress?: number;
      doing?: string;
    };
  };
  "POST /nodes/{}/termproxy": { data: { port: number; ticket: string; upid: string; user: string } };
  "PUT /nodes/{}/time": { data: null };
  "GET /nodes/{}/version": {
    data: { version: string; release: string; repoid: string; console?: string };
  };
  "POST /nodes/{}/vncshell": { data: { port: number; ticket: string; upid: string; user: string } };
  "GET /nodes/{}/vzdump": { data: Array<{ name: string; subdir: string }> };
  "POST /nodes/{}/vzdump": { data: string };
  "GET /nodes/{}/vzdump/defaults": {
    data: {
      all?: 0 | 1;
      bwlimit?: number;
      compress?: "0" | "1" | "gzip" | "lzo" | "zstd";
      dumpdir?: string;
      exclude?: string;
      "exclude-path"?: Array<string>;
      fleecing?: string;
      ionice?: number;
      lockwait?: number;
      mailnotification?: "always" | "failure";
      mailto?: string;
      mode?: "snapshot" | "suspend" | "stop";
      "notes-template"?: string;
      "notification-mode"?: string;
      "pbs-change-detection-mode"?: string;
      performance?: string;
      pigz?: number;
      pool?: string;
      protected?: 0 | 1;
      "prune-backups"?: string;
      quiet?: 0 | 1;
      remove?: 0 | 1;
      script?: string;
      stdexcludes?: 0 | 1;
      stop?: 0 | 1;
      stopwait?: number;
      storage?: string;
      tmpdir?: string;
      zstd?: number;
    };
  };
  "GET /nodes/{}/vzdump/extractconfig": { data: string };
  "POST /nodes/{}/wakeonlan": { data: string };
  "DELETE /pools": { data: null };
  "GET /pools": {
    data: Array<{
      poolid: string;
      comment?: string;
      members?: Array<{
        id: string;
        type: "qemu" | "lxc";
        vmid: number;
        node: string;
        status: string;
        name?: string;
        cpu?: number;
        maxcpu?: number;
        mem?: number;
        memhost?: number;
        maxmem?: number;
        disk?: number;
        maxdisk?: number;
        uptime?: number;
        template?: number;
        netin?: number;
        netout?: number;
        diskread?: number;
        diskwrite?: number;
        tags?: string;
        lock?: string;
        pool?: string;
        hastate?: string;
        "kvorum-trouble"?: string;
        "kvorum-crashed"?: number;
        "kvorum-moving"?: number;
        "kvorum-recovered-from"?: string;
        "kvorum-ha-paused"?: number;
        "kvorum-check"?: string;
        "kvorum-check-state"?: "passing" | "starting" | "failing" | "failed" | "unreachable" | "idle";
      } | {
        id: string;
        type: "storage";
        storage: string;
        node: string;
        plugintype: string;
        content: string;
        shared: 0 | 1;
        status: string;
        disk?: number;
        maxdisk?: number;
      }>;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /pools": { data: null };
  "PUT /pools": { data: null };
  "DELETE /pools/{}": { data: null };
  "PUT /pools/{}": { data: null };
  "GET /storage": {
    data: Array<{
      content: string;
      nodes?: string;
      disable?: 0 | 1;
      bwlimit?: string;
      path?: string;
      format?: string;
      discard?: 0 | 1;
      preallocation?: string;
      mkdir?: 0 | 1;
      "create-base-path"?: 0 | 1;
      "create-subdirs"?: 0 | 1;
      is_mountpoint?: string;
      "content-dirs"?: string;
      "prune-backups"?: string;
      "restrict-deletion"?: 0 | 1;
      maxfiles?: number | string;
      "max-protected-backups"?: number | string;
      nocow?: 0 | 1;
      monhost?: string;
      username?: string;
      "fs-name"?: string;
      subdir?: string;
      fuse?: 0 | 1;
      options?: string;
      shared?: 0 | 1;
      server?: string;
      domain?: string;
      share?: string;
      smbversion?: string;
      "snapshot-as-volume-chain"?: 0 | 1;
      fingerprint?: string;
      "skip-cert-verification"?: 0 | 1;
      port?: number | string;
      portal?: string;
      target?: string;
      vgname?: string;
      base?: string;
      saferemove?: 0 | 1;
      tagged_only?: 0 | 1;
      saferemove_throughput?: string;
      "saferemove-stepsize"?: number | string;
      thinpool?: string;
      export?: string;
      datastore?: string;
      namespace?: string;
      "encryption-key"?: string;
      "master-pubkey"?: string;
      pool?: string;
      "data-pool"?: string;
      krbd?: 0 | 1;
      repository?: string;
      "own-password"?: 0 | 1;
      "append-only"?: 0 | 1;
      sparse?: 0 | 1;
      blocksize?: string;
      mountpoint?: string;
      nowritecache?: 0 | 1;
      storage: string;
      type: string;
      digest?: string;
      "kvorum-trouble"?: string;
    }>;
  };
  "POST /storage": {
    data: {
      storage: string;
      type: string;
      config?: { "encryption-key": string };
    };
  };
  "DELETE /storage/{}": { data: null };
  "GET /storage/{}": {
    data: {
      content: string;
      nodes?: string;
      disable?: 0 | 1;
      bwlimit?: string;
      path?: string;
      format?: string;
      discard?: 0 | 1;
      preallocation?: string;
      mkdir?: 0 | 1;
      "create-base-path"?: 0 | 1;
      "create-subdirs"?: 0 | 1;
      is_mountpoint?: string;
      "content-dirs"?: string;
      "prune-backups"?: string;
      "restrict-deletion"?: 0 | 1;
      maxfiles?: number | string;
      "max-protected-backups"?: number | string;
      nocow?: 0 | 1;
      monhost?: string;
      username?: string;
      "fs-name"?: string;
      subdir?: string;
      fuse?: 0 | 1;
      options?: string;
      shared?: 0 | 1;
      server?: string;
      domain?: string;
      share?: string;
      smbversion?: string;
      "snapshot-as-volume-chain"?: 0 | 1;
      fingerprint?: string;
      "skip-cert-verification"?: 0 | 1;
      port?: number | string;
      portal?: string;
      target?: string;
      vgname?: string;
      base?: string;
      saferemove?: 0 | 1;
      tagged_only?: 0 | 1;
      saferemove_throughput?: string;
      "saferemove-stepsize"?: number | string;
      thinpool?: string;
      export?: string;
      datastore?: string;
      namespace?: string;
      "encryption-key"?: string;
      "master-pubkey"?: string;
      pool?: string;
      "data-pool"?: string;
      krbd?: 0 | 1;
      repository?: string;
      "own-password"?: 0 | 1;
      "append-only"?: 0 | 1;
      sparse?: 0 | 1;
      blocksize?: string;
      mountpoint?: string;
      nowritecache?: 0 | 1;
      storage: string;
      type: string;
      digest?: string;
      "kvorum-trouble"?: string;
    };
  };
  "PUT /storage/{}": {
    data: {
      storage: string;
      type: string;
      config?: { "encryption-key": string };
    };
  };
  "GET /version": {
    data: { version: string; release: string; repoid: string; console?: string };
  };
}

/** The data of each event. */
export interface Events {
  hello: { [key: string]: string };
  reset: { message: string };
  cut: { message: string };
  expired: { message: string };
  store: { path: string; version: number; gone?: 1 };
  cluster: {
    name?: string;
    quorate: 0 | 1;
    reason: string;
    online: Array<string>;
    offline: Array<string>;
    awaits?: Array<string>;
  };
  resource: {
    id: string;
    type: "qemu" | "lxc";
    vmid: number;
    node: string;
    status: string;
    name?: string;
    cpu?: number;
    maxcpu?: number;
    mem?: number;
    memhost?: number;
    maxmem?: number;
    disk?: number;
    maxdisk?: number;
    uptime?: number;
    template?: number;
    netin?: number;
    netout?: number;
    diskread?: number;
    diskwrite?: number;
    tags?: string;
    lock?: string;
    pool?: string;
    hastate?: string;
    "kvorum-trouble"?: string;
    "kvorum-crashed"?: number;
    "kvorum-moving"?: number;
    "kvorum-recovered-from"?: string;
    "kvorum-ha-paused"?: number;
    "kvorum-check"?: string;
    "kvorum-check-state"?: "passing" | "starting" | "failing" | "failed" | "unreachable" | "idle";
  } | {
    "kvorum-state"?: "online" | "offline" | "unknown" | "joining" | "rebooting" | "off" | "asleep" | "returning" | "maintenance";
    "kvorum-maintenance"?: 0 | 1;
    "kvorum-away"?: "reboot" | "off" | "sleep";
    "kvorum-until"?: number;
    id: string;
    type: "node";
    node: string;
    level: string;
    status: string;
    cpu?: number;
    maxcpu?: number;
    mem?: number;
    maxmem?: number;
    disk?: number;
    maxdisk?: number;
    uptime?: number;
    ssl_fingerprint?: string;
  } | {
    id: string;
    type: "storage";
    storage: string;
    node: string;
    plugintype: string;
    content: string;
    shared: 0 | 1;
    status: string;
    disk?: number;
    maxdisk?: number;
  } | { id: string; gone: 1 };
  task: {
    upid: string;
    node: string;
    pid: number;
    pstart: number;
    starttime: number;
    type: string;
    id: string;
    user: string;
    tokenid?: string;
    endtime?: number;
    status?: string;
    cause?: { code: string; values: { [key: string]: string | number } };
    downtime_ms?: number;
  };
  votes: { [key: string]: string };
  problems: { [key: string]: string };
  log: { n: number; t: string; role?: string; shown?: string };
  progress: { progress: number; doing: string };
  end: {
    exitstatus: string;
    endtime: number;
    cause?: { code: string; values: { [key: string]: string | number } };
  };
}
