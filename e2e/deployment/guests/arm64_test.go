//go:build integration

package guests

import (
	"fmt"
	"os"
)

// checkArm64 founds a cluster of its own on an arm64 guest, and adds two amd64 controllers.
func checkArm64(l lab) {
	for _, g := range l.guests() {
		if _, err := os.Stat(g.file("monitor")); err == nil {
			g.control(powerOff)
		}
	}
	arm := guest{t: l.t, name: "arm", number: 4, arch: arm64, dir: l.dir}
	arm.create()
	arm.powerOn("")
	arm.await("uname -m | grep aarch64")
	arm.setClock(0)
	files := arm.file("files")
	shell(l.t, `for deb in "$1"/*.deb; do dpkg-deb -x "$deb" "$2"; done; install -D -t "$2/srv/current" "$1/train"`, buildPackages(l.t, arm64), files)
	arm.copyIn(files, "/")
	arm.run(`modprobe overlay
echo researcher:x:` + researcherID + `:5000::/home/researcher:/bin/bash >>/etc/passwd; echo lab:x:5000: >>/etc/group
install -d -o researcher /home/researcher; muster init`)
	onC2 := l.joinControllers(arm)
	l.login = arm.as(researcher)
	l.t.Cleanup(func() {
		if l.t.Failed() {
			state, _ := l.login.try("set +e; muster nodes; squeue; muster postmortem 1; ls run; tail -n 20 *.out", nil)
			l.t.Log(state)
		}
	})

	j := l.submit(fmt.Sprintf("-n2 --requeue --checkpoint-dir=run --wrap 'srun %s --dir run --steps 60'", trainer))
	l.login.await("test -e run/step-00000016.safetensors")
	arm.run("kill -KILL $(ps -o ppid= -p $(pgrep -ox train))")
	j.wantEnd("COMPLETED", 1)
	l.login.wantParts("cat "+j.output(), "resumed from", "accuracy")

	arm.run("muster cluster transfer") // Both architectures have then proposed entries.
	l.login.want(makeImage+"; srun -Q --container-remap-root --container-image=./tiny.sqsh /bin/sh -c 'uname -m; grep Seccomp: /proc/self/status'", "aarch64\nSeccomp:\t2")
	arm.run("muster-gpu inventory; muster-pmix --version")
	l.t.Log(onC2(compareDigests))
}

// compareDigests asks each controller for its own state until all three are at one revision, and fails unless the digests are equal.
const compareDigests = `cd "$MUSTER_ROOT"; muster token create digests --user root --json >token.json 2>token.log || cat token.log
jq -r .caPem token.json >token-ca.pem
for try in $(seq 30); do
  for address in $(jq -r '.controllers[]' token.json); do
    curl -sS --noproxy '*' --cacert token-ca.pem -H "Authorization: Bearer $(jq -r .token token.json)" \
      --json '{"read": {"consistency": "READ_CONSISTENCY_STALE"}}' https://$address/muster.api.v1.ClusterService/GetCluster |
      jq -c '{answeredBy, index: .info.revision.index, digest}' &
  done | jq -sc . | tee answers.json
  jq -e 'unique_by(.index) | length == 1' answers.json && break
  sleep 1
done
jq -e '(unique_by(.answeredBy) | length == 3) and (unique_by(.digest) | length == 1) and all(.digest)' answers.json`
