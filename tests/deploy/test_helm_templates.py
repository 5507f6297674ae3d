"""What the chart renders and refuses without a cluster."""

from support import ROOT, Case, attempt, require, run

CHART = ROOT / "config/helm"


class Templates(Case):
    def test_values_files_are_valid(self):
        require("helm")
        run(CHART / "update-files", "--check")
        for name in ("dev", "staging", "prod"):
            run("helm", "lint", "--strict", CHART, "-f", CHART / f"values-{name}.yaml")
        text = run("helm", "template", "a", CHART, "-n", "b", "--api-versions", "monitoring.coreos.com/v1")
        for expected in ("kind: ServiceMonitor", 'up{job="b/a-crabcache"}', "{{ $labels.instance }}"):
            self.assertIn(expected, text)
        self.assertIn("require_zone = true", run("helm", "template", CHART, "--set", "requireZone=true"))

    def test_small_pods_get_the_default_memory_limit(self):
        require("helm")
        for size, limit in {128: 48, 256: 176, 1024: 768}.items():
            self.assertIn(f'max_memory = "{limit}MiB"', run("helm", "template", CHART, "--set", f"memory={size}Mi"))

    def test_backup_values_reach_the_job_and_the_alert(self):
        require("helm")
        template = ("helm", "template", "a", CHART, "-n", "b", "--api-versions", "monitoring.coreos.com/v1", "--set")
        # `--reuse-values` gives an older release no defaults.
        self.assertNotIn("CronJob", run(*template, "backup=null"))
        values = "backup.enabled=true,backup.maxAgeHours=3,backup.existingClaim=mine,backup.upload.image=rclone"
        text = " ".join(run(*template, values).split())
        for expected in ('redis_uptime_in_seconds{job="b/a-crabcache"})) > 3 * 3600', 'claimName: "mine"',
                         "--retry-for=10m]", "initContainers: - name: backup",
                         'containers: - {"image":"rclone","name":"upload"'):
            self.assertIn(expected, text)
        self.assertNotIn("kind: PersistentVolumeClaim", text)

    def test_wrong_values_are_explained(self):
        require("helm")
        for value, message in {
            "replicas=2": "at least 3",
            "replicas=0": "minimum",
            "replica=3": "'replica' not allowed",
            "replicationFactor=4": "cannot exceed",
            "backup.keep=0": "/backup/keep",
            "backup.schedule=daily": "/backup/schedule",
            "backup.upload.name=a": "needs an image",
            "tls.days=820": "needs tls.enabled",
            "tls.enabled=true,tls.days=3651": "/tls/days",
            "tls.rotation=start": "needs tls.enabled",
            "tls.enabled=true,tls.rotation=switch": "tls.rotation=start first",
            "memory=4GB": "/memory",
            "memory=8Gi": "three times",
            "persistence.enabled=false": "walPolicy must be none",
            "config.memory.polcy=x": "config.memory.polcy is unknown",
            "config.server.port=1": "managed by the chart",
            "clusterSettings.memory.polcy=x": "memory.polcy is not a cluster setting",
            "clusterSettings.log.level=debug": "node settings belong under config",
            "clusterSettings.join=token": "join is not a cluster setting",
            "clusterSettings.replication_factor=1": "use at least 2",
            "clusterSettings.guard.audit=all": "the value audit sets it",
            "clusterSettings.slowlog.max_len=1,config.slowlog.max_len=2": "the value config.slowlog.max_len sets it",
            "clusterSettings.memory.policy=x,extraEnv[0].name=CRABCACHE_MEMORY__POLICY": "the value extraEnv sets it",
            "autoscaling.enabled=true,replicas=10": "from 3 to autoscaling.maxReplicas",
            "autoscaling.enabled=true,replicas=1,replicationFactor=1": "from 3 to autoscaling.maxReplicas",
            "autoscaling.enabled=true,autoscaling.cpuPercent=null": "--reset-then-reuse-values",
            "standby.peer={east}": "/standby/peer",
            "standby.peer={east:7001}": "needs standby.existingSecret",
            "standby.peer={east:7001},standby.existingSecret=east": "needs standby.from",
            "config.standby.peer=east:7001": "managed by the chart",
            "extraPorts.memcached=7001": "already in use",
            "extraPorts.http=11211": "already in use",
            "extraPorts.mine=6390,replicaReads.local=true": "already in use",
            "extraVolumes[0].name=data": "already in use",
            "extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a": "has no volume a",
            "service.ipFamilyPolicy=RequireDualStack": "needs ipv6",
            "service.loadBalancerSourceRanges={10.0.0.0/8}": "needs service.type LoadBalancer",
        }.items():
            done = attempt("helm", "template", CHART, "--set", value)
            self.assertNotEqual(done.returncode, 0, value)
            self.assertIn(message, done.stderr)

    def test_kubernetes_version_is_respected(self):
        require("helm")
        template = ("helm", "template", CHART, "--kube-version")
        self.assertIn("requires kubeVersion", attempt(*template, "1.27.9").stderr)
        self.assertNotIn("preStop", run(*template, "1.28.3-eks-1"))
        self.assertIn("preStop: {sleep: {seconds: 5}}", run(*template, "1.30.0-gke.1"))

    def test_ipv6_is_used_only_on_request(self):
        require("helm")
        template = ("helm", "template", CHART, "--set", "api.enabled=true")
        self.assertEqual(run(*template).count('bind = "0.0.0.0"'), 4)
        self.assertEqual(run(*template, "--set", "ipv6=true").count('bind = "::"'), 4)

    def test_replica_reads_add_listeners_and_a_local_service(self):
        require("helm")
        template = ("helm", "template", "a", CHART, "--set")
        for off in ("replicaReads.local=false", "replicaReads=null"):
            self.assertNotRegex(run(*template, off), r"\b639\d\b|listeners")
        values = ("replicaReads.local=true,replicaReads.cluster=true,replicaReads.standalone=true,tls.enabled=true,"
                  "config.server.listeners={mc 0.0.0.0:11211 memcached}")
        text = run(*template, values, "--kube-version", "1.35.0")
        self.assertIn('listeners = ["mc 0.0.0.0:11211 memcached","local 0.0.0.0:6390 local tls",'
                      '"local-forward 0.0.0.0:6391 forward local tls","replica 0.0.0.0:6392 replicated tls",'
                      '"replicated 0.0.0.0:6393 database 16 replicated tls"]', text)
        for port in range(6390, 6394):
            self.assertIn(f"containerPort: {port}", text)
            self.assertIn(f"- port: {port}", text)
        self.assertIn("trafficDistribution: PreferSameZone", text)
        self.assertIn("trafficDistribution: PreferClose", run(*template, values, "--kube-version", "1.31.2"))
        self.assertIn("topology-mode: Auto", run(*template, values, "--kube-version", "1.29.0"))
        self.assertIn("local [::]:6390 local", run(*template, "replicaReads.local=true,ipv6=true"))

    def test_documented_standby_values_configure_the_nodes(self):
        require("helm")
        values = self.dir / "values.yaml"
        blocks = (ROOT / "docs/operate/standby.md").read_text().split("```yaml")[1:]
        values.write_text("".join(block.split("```")[0] for block in blocks))
        text = run("helm", "template", CHART, "-f", values)
        for expected in ('[standby] cacert = "/standby/ca.crt" peer = ["crabcache.cache.svc.east.example:7001"]',
                         'tls = true token_file = "/standby/token" user = "standby"',
                         "{name: standby-peer, mountPath: /standby,", 'name: standby-peer secret: {secretName: "east"',
                         '{"cidr":"10.1.0.0/16"}}] ports: [{port: 7001}]', "standby on %R~* +standby|state"):
            self.assertIn(expected, " ".join(text.split()))
        self.assertNotIn("standby-peer", run("helm", "template", CHART, "--set", "standby=null"))

    def test_documented_values_pass_the_token_as_a_list_too(self):
        require("helm")
        values = self.dir / "values.yaml"
        section = (ROOT / "docs/operate/kubernetes.md").read_text().split("## Secrets")[1]
        values.write_text(section.split("```yaml")[1].split("```")[0])
        text = " ".join(run("helm", "template", CHART, "-f", values).split())
        self.assertIn('PASSWORD__default valueFrom: {secretKeyRef: {name: "passwords", key: token}}', text)
        self.assertIn("CRABCACHE_SERVER__TOKENS valueFrom: secretKeyRef: key: token name: passwords", text)

    def test_cluster_settings_become_arguments(self):
        require("helm")
        values = self.dir / "values.yaml"
        values.write_text("""clusterSettings:
          balance: off
          sync_databases: [1, 16]
          memory.max_items: 10000000
          insight: {enabled: false, prefixes: ["a,b", "$(HOME)"]}
          lease: default
        """)
        text = run("helm", "template", CHART, "-f", values, "-s", "templates/settings.yaml")
        for expected in ("balance=off", "sync_databases=1,16", "memory.max_items=10000000", "insight.enabled=false",
                         r'insight.prefixes=[\"a,b\",\"$$(HOME)\"]', "unset=lease"):
            self.assertIn(f'- "{expected}"', text)
        self.assertIn("- --retry-for=2m", text)
