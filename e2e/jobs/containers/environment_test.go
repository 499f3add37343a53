package containers

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// makeEnvironment makes an image that borrows the machine's /usr, and with it the real apt and dpkg, and a repository with one package.
const makeEnvironment = `set -e; umask 022
mkdir -p package/DEBIAN package/opt repository image versions; cd image
mkdir -p etc/apt/apt.conf.d etc/apt/preferences.d var/lib/dpkg/updates var/lib/apt/lists/partial var/cache/apt/archives/partial var/log/apt usr
for dir in bin lib lib64 sbin; do ln -s usr/$dir $dir; done
printf 'root:x:0:0::/root:/bin/sh\n_apt:x:42:65534::/:/bin/false\n' >etc/passwd; echo root:x:0: >etc/group; : >var/lib/dpkg/status
echo 'deb [trusted=yes] copy:/repository ./' >etc/apt/sources.list
chown 42 var/*/apt/*/partial; chmod 700 var/*/apt/*/partial; install -m 640 -g 42 /dev/null etc/shadow # as in Debian
cd ..; mksquashfs image base.sqsh -quiet -no-progress
printf 'Package: demo\nVersion: 1\nArchitecture: all\nMaintainer: Test <test@example.org>\nDescription: demo\n' >package/DEBIAN/control
printf '#!/bin/sh\necho installed\n' >package/opt/demo; chmod +x package/opt/demo
cd repository; dpkg-deb -Zgzip --build ../package demo.deb
{ cat ../package/DEBIAN/control; echo Filename: ./demo.deb; echo Size: $(stat -c %s demo.deb); echo SHA256: $(sha256sum <demo.deb | cut -c-64); } >Packages
cd ..; cat >cluster.yaml <<EOF
partitions:
  - {name: main, nodes: ALL, default: true, container_image: $PWD/base.sqsh, environment_dir: $PWD/versions,
     container_mounts: "/usr:/usr:ro,$PWD/repository:/repository:ro"}
EOF
muster apply -f cluster.yaml --prune`

func TestAnEditReachesNewJobsAndShellsWhileAnOlderJobKeepsItsVersion(t *testing.T) {
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("needs apt")
	}
	s := newSite(t, "--nodes", "3")
	user, admin := s.newAccount(t), &account{t: t, site: s, home: filepath.Join(s.Dir, "admin")}
	run(t, "mkdir", "-m", "755", admin.home)
	admin.must(makeEnvironment)
	const probe = "/opt/demo 2>/dev/null || cat /note"
	const shell = `MUSTER_ENV_CACHE=$HOME muster env shell sh -c "$1" 2>shell.err`
	user.fails("NOT_ALLOWED", "muster env edit main -- true")
	admin.must("umask 077; muster env edit main -m first -- sh -c 'umask 022; echo old >/note'")
	older := user.must(`sbatch --parsable -o older.out --open-mode=append --wrap "$1; sleep 600"`, probe)
	user.waitFor("old", "cat older.out")
	user.prints("old", shell+" || cat shell.err", probe)

	admin.prints("1", "muster env edit main -- sh -c 'PATH=/usr/sbin:/usr/bin; apt-get update && apt-get install -y demo' 2>&1 | grep -c 'get version 2'")
	admin.must("muster apply -f cluster.yaml")
	user.prints("installed\ninstalled", "srun -Q -N2 /opt/demo")
	user.prints("installed\n"+user.name+"\n"+older+"\nexit 3", shell+`; echo exit $?`, probe+"; touch /opt/x && echo written; id -un; squeue -ho %i; exit 3")
	first := user.must("squeue -ho %N -j " + older)
	admin.must("scontrol update NodeName=$1 State=DRAIN Reason=test; scontrol requeue $2", first, older)
	user.waitFor("old\nold", "grep -x -e old -e installed older.out")

	admin.fails("nothing has changed", "muster env edit main -- sh -c 'rm /opt/demo; false'")
	const slowEdit = `rm -f started; muster env edit main -- sh -c 'rm /opt/demo; echo started; sleep 4' >started 2>&1 &
		until grep -qs started started; do sleep 0.1; done; `
	admin.fails("is being changed", slowEdit+"muster env edit main -- true; code=$?; kill -KILL $!; exit $code")
	admin.waitFor("none", "squeue -h --name muster-env-edit | grep -q . || echo none")
	admin.fails("version 3 is saved, but not in use", slowEdit+`sed 's/default: true/&, environment_version: 1/' cluster.yaml | muster apply -f -; wait $! || { cat started; false; }`)
	admin.must("muster env rollback main 2")
	admin.prints("0 0|1 0 1|2 (current) 1 0|3 2 0", `muster env list main | sed -E '1d; s/ +[0-9-]{10} [0-9:]+ +root|( +-){3}//; s/ +/ /g; s/ [a-z].*//' | paste -sd'|'`)

	admin.prints("Version 1 is in use, and stays.\nVersion 2 is in use, and stays.", "muster env prune main --keep 1")
	admin.must("ls -d versions/main/unfinished-* && touch -d '8 days ago' versions/main/unfinished-*") // The killed edit's; it might still have run.
	admin.prints("New jobs of partition main get version 1.", "muster env rollback main")
	user.prints("old", `srun -Q sh -c "$1"`, probe)
	admin.prints("1.json 1.sqsh 3.json 3.sqsh lock", "muster env prune main --keep 1 >/dev/null; ls versions/main | xargs")
	admin.fails("there is no version 2", "muster env rollback main 2")
}

func TestRootEditsImagesWithSeveralOwnersAndOtherAdminsContinue(t *testing.T) {
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("needs apt")
	}
	s := newSite(t, "--nodes", "1")
	root := &account{t: t, site: s, home: filepath.Join(s.Dir, "admin")}
	run(t, "mkdir", "-m", "755", root.home)
	root.must(makeEnvironment)
	first, second, outsider := s.newAccount(t), s.newAccount(t), s.newAccount(t)
	root.must(`chown "$1:$2" versions && chmod 775 versions`, first.name, second.name)
	root.must(`echo "settings: {operator_uids: [$(id -u "$@" | paste -sd,)]}" >>cluster.yaml`, first.name, second.name, outsider.name)

	const change = "touch /var/cache/apt/archives/partial/x /etc/shadow"
	root.must("srun --container-image=./base.sqsh --container-mounts=/usr:/usr:ro --container-writable " + change)
	root.must("sed s/base.sqsh/image/ cluster.yaml | muster apply -f -")
	root.must("umask 077; muster env edit main -- " + change)
	root.prints("42", "cd image/var/cache/apt/archives/partial; ls; stat -c %u .")

	first.must("umask 077; muster env edit main -- rm /var/cache/apt/archives/partial/x")
	second.must("muster env edit main -- true && muster env rollback main")
	second.prints("Deleted version 1.\nVersion 2 is in use, and stays.", "muster env prune main --keep 1")
	outsider.fails("writable for you", "muster env rollback main 3")
}
