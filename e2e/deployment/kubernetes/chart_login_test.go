//go:build integration

package kubernetes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/kubernetes/kubetest"
)

// directory starts an LDAP server with the user bob, whose key is in $0.
const directory = `cd /var/lib/ldap; rm -f ./*.mdb; cat >conf <<EOF
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
moduleload back_mdb
database mdb
suffix dc=lab
directory /var/lib/ldap
EOF
slapadd -f conf <<EOF
dn: dc=lab
objectClass: domain

dn: uid=bob,dc=lab
objectClass: account
objectClass: posixAccount
cn: bob
uidNumber: 3000
gidNumber: 3000
homeDirectory: /tmp
loginShell: /bin/bash
description: $0
EOF
exec slapd -f conf -d 0`

const sssdConfiguration = `[sssd]
services = nss, ssh
domains = lab
[domain/lab]
id_provider = ldap
ldap_uri = ldap://` + podGateway + `
ldap_search_base = dc=lab
ldap_id_use_start_tls = false
ldap_user_ssh_public_key = description
`

func TestUsersLogInOverSSHAndPodsOnLabelledMachinesFormSegments(t *testing.T) {
	if !hasImageAndOwnNetwork(t, "sssd-ldap,libnss-sss,slapd") {
		return
	}
	keys := t.TempDir()
	public := map[string]string{}
	for _, name := range []string{"alice", "bob"} {
		public[name] = strings.TrimSpace(mustSucceed(t, exec.Command("sh", "-c", `ssh-keygen -qt ed25519 -N '' -C '' -f $0 && cat $0.pub`, filepath.Join(keys, name))))
	}
	values := []string{"--set=login.ssh.enabled=true,topology.enabled=true,sssdSecret=sssd,pools.cpu.idleTime=10m",
		"--set-json=" + fmt.Sprintf(`users=[{"name": "alice", "uid": 1000, "sshKeys": [%q]}]`, public["alice"])}
	r := installUnderRunc(t, os.Getenv(imageVariable), values...)
	r.api.Kubectl(t, "create", "secret", "generic", "sssd", "--namespace=hpc", "--from-literal=sssd.conf="+sssdConfiguration)
	for i := 1; i <= 4; i++ {
		r.api.Apply(t, "hpc", fmt.Sprintf(`apiVersion: v1
kind: Node
metadata: {name: machine-cpu-%d, labels: {nvidia.com/gpu.clique: 7b968a6d-c8aa-45e1-9e07-e1e51be99c31.%[2]d,
  topology.k8s.aws/network-node-layer-1: nn-top, topology.k8s.aws/network-node-layer-2: nn-%[2]d}}`, i, i%2))
	}
	ldap := exec.Command("chroot", r.rootfs, "/bin/sh", "-ec", directory, public["bob"])
	ldap.Env, ldap.Stderr = []string{"PATH=/usr/sbin:/usr/bin"}, os.Stderr
	r.check(ldap.Start())
	t.Cleanup(func() { _, _ = ldap.Process.Kill(), ldap.Wait() })
	pods := []string{"lab-controller-0", "lab-controller-1", "lab-controller-2", "lab-login-0"}
	r.waitReady(pods...)

	hostKeyCheck := "accept-new"
	ssh := func(user, key, script string) (string, error) {
		output, err := exec.Command("ssh", "-F", "none", "-i", filepath.Join(keys, key), "-oBatchMode=yes", "-oIdentitiesOnly=yes", "-oLogLevel=error",
			"-oUserKnownHostsFile="+filepath.Join(keys, "known"), "-oHostKeyAlias=lab", "-oStrictHostKeyChecking="+hostKeyCheck,
			user+"@"+r.find("lab-login-0").address, script).CombinedOutput()
		return strings.TrimSpace(string(output)), err
	}
	await := func(user, script, want string) {
		kubetest.Eventually(t, script+" prints "+want, func() error {
			r.sync()
			if got, err := ssh(user, user, script); got != want {
				return fmt.Errorf("%v: %s", err, got)
			}
			return nil
		})
	}
	await("alice", "id -un", "alice")
	for _, user := range []string{"bob", "root"} {
		if output, err := ssh(user, "alice", "true"); err == nil || !strings.Contains(output, "Permission denied") {
			t.Errorf("alice's key as %s: %v: %s", user, err, output)
		}
	}

	// No pod runs yet, and the first two land in different blocks.
	await("alice", `sbatch -Q -N2 --segment=2 -o out --wrap 'srun printenv SLURM_TOPOLOGY_ADDR'`, "")
	await("alice", `sort out | cut -d. -f1 | uniq -c | xargs | sed 's/.$//'`, "2 7b968a6d-c8aa-45e1-9e07-e1e51be99c31-")
	await("alice", `sbatch -Q -N2 --switches=1 -o switches --wrap 'echo $SLURM_JOB_NODELIST'`, "")
	await("alice", "grep -c -e 1,3 -e 3,1 -e 2,4 -e 4,2 switches", "1")
	await("bob", "timeout 20 srun -Q id -un", "bob")

	r.api.Helm(t, append([]string{"upgrade", "lab", musterChart, "--namespace=hpc", "--values=testdata/small-pool.yaml"}, values...)...)
	r.api.Kubectl(t, "delete", "pod", "--namespace=hpc", "lab-login-0")
	r.waitReady(pods...)
	hostKeyCheck = "yes"
	await("alice", "sacct -nXP -o state | uniq", "COMPLETED")
}
