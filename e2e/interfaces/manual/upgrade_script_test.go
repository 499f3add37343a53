package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// upgradeScriptSetup builds empty packages of a commit without a tag. ssh runs its command here, and apt-get only simulates.
const upgradeScriptSetup = `
version=$("$REPOSITORY/ops/deploy/version.sh" 835eafe2 20260101000000)-1
mkdir -p bin tree/DEBIAN 835eafe2 && chmod 755 tree/DEBIAN && touch status
for package in "muster $(dpkg --print-architecture)" "muster-slurm all"; do
	set -- $package
	printf 'Package: %s\nVersion: %s\nArchitecture: %s\nMaintainer: test\nDescription: test\n' $1 $version $2 > tree/DEBIAN/control
	dpkg-deb --build tree 835eafe2
done
printf '#!/bin/sh\nshift; exec sh -c "$*"\n' > bin/ssh
printf '#!/bin/sh\necho systemctl "$@"\n' > bin/systemctl
printf '#!/bin/sh\nexec %s --simulate %s "$@"\n' $(command -v apt-get) \
	"-o Dir::State::status=$PWD/status -o Dir::Etc::sourcelist=/dev/null -o Dir::Etc::sourceparts=/dev/null -o Dir::Cache=$PWD" > bin/apt-get
chmod +x bin/*
export PATH=$PWD/bin:$PATH MUSTER_UPGRADE_HOST=n1.invalid MUSTER_UPGRADE_DAEMON=agent MUSTER_UPGRADE_VERSION=835eafe2
`

func TestTheUpgradeScriptInstallsTheVersionThatMembersReport(t *testing.T) {
	if _, err := exec.LookPath("apt-get"); err != nil {
		t.Skip("needs apt-get")
	}
	repository, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(repository + "/docs/operator/upgrades.md")
	script := regexp.MustCompile("#!/bin/sh -e[^`]+").Find(page)
	if script == nil {
		t.Fatalf("the page has no script: %v", err)
	}
	dir := t.TempDir()
	shell := exec.Command("sh", "-ec", upgradeScriptSetup+strings.ReplaceAll(string(script), "/shared/muster", dir))
	shell.Dir, shell.Env = dir, append(os.Environ(), "REPOSITORY="+repository, "LC_ALL=C")
	output, err := shell.CombinedOutput()
	for _, want := range []string{"Inst muster (0.0.0+", "Inst muster-slurm (0.0.0+", "systemctl restart muster-agent"} {
		if err != nil || !strings.Contains(string(output), want) {
			t.Fatalf("want %q; got %v\n%s", want, err, output)
		}
	}
}
