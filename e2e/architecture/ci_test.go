package architecture

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// fakeMake says what it is asked, and fails for the target in $FAILING. The share's first part takes two seconds if $SLOW is set.
const fakeMake = `#!/bin/sh
echo "make $1 of share $SHARE"
if [ "$1" = test-share ] && [ -n "$SLOW" ]; then sleep 2; fi
[ "$1" != "$FAILING" ]
`

// ciMachine has a copy of CI's scripts, an empty home, and a make that runs nothing.
type ciMachine struct {
	t   *testing.T
	dir string
}

func newCIMachine(t *testing.T) ciMachine {
	m := ciMachine{t, t.TempDir()}
	if err := os.CopyFS(filepath.Join(m.dir, ".ci"), os.DirFS(filepath.Join(root(t), ".ci"))); err != nil {
		t.Fatal(err)
	}
	m.write("tools/make", fakeMake)
	return m
}

func (m ciMachine) write(name, text string) {
	path := filepath.Join(m.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		m.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		m.t.Fatal(err)
	}
}

// expect runs a command line, and checks whether it passes and that its output matches the patterns.
func (m ciMachine) expect(line string, passes bool, patterns ...string) string {
	m.t.Helper()
	cmd := exec.CommandContext(m.t.Context(), "sh", "-c", line)
	cmd.Dir, cmd.Env = m.dir, []string{"HOME=" + m.dir, "PATH=" + m.dir + "/tools:" + os.Getenv("PATH")}
	output, err := cmd.CombinedOutput()
	if (err == nil) != passes {
		m.t.Fatalf("%s: %v\n%s", line, err, output)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).Match(output) {
			m.t.Fatalf("%s: %q is missing in:\n%s", line, pattern, output)
		}
	}
	return strings.TrimSpace(string(output))
}

// expectShare runs both parts of a share with some variables.
func (m ciMachine) expectShare(variables string, share int) {
	m.t.Helper()
	m.expect(variables+" .ci/run share share-alone", true,
		fmt.Sprintf("test-share of share %d$", share), fmt.Sprintf("test-share-alone of share %d$", share), fmt.Sprintf(`SHARE=%d\.`, share))
}

func TestEachHeavyShareComesRound(t *testing.T) {
	m := newCIMachine(t)
	first, err := strconv.Atoi(m.expect(".ci/share --current", true))
	if err != nil {
		t.Fatal(err)
	}
	m.expectShare("", first)
	m.expectShare("", (first+1)%32)

	m.write(".cache/muster/next-share", "30\n")
	for _, share := range []int{30, 31, 0, 1} {
		m.expectShare("", share)
	}
}

func TestTheCounterOfSharesMovesOnlyWhenItsShareHasPassed(t *testing.T) {
	m := newCIMachine(t)
	m.write(".cache/muster/next-share", "5\n")
	m.expectShare("SHARE=7", 7)
	m.expect("SHARE=32 .ci/run share", false, "SHARE must be a number from 0 to 31")
	m.expect(".ci/run lint", true)
	for _, target := range []string{"test-parallel", "test-share", "test-share-alone"} {
		m.expect("FAILING="+target+" .ci/run share parallel share-alone", false, `SHARE=5\.`)
	}
	m.expectShare("", 5)
	m.expectShare("", 6)
	m.expectShare("GITHUB_RUN_NUMBER=100", 4)

	m.write(".cache/muster/next-share", "soon\n")
	m.expect(".ci/run share", false, "next-share must be a number")
}

func TestMachinesWithoutACounterBeginWithDifferentShares(t *testing.T) {
	m := newCIMachine(t)
	shares := map[string]bool{}
	for machine := range 10 { // All ten agree by chance once in 32^9 runs.
		shares[m.expect(fmt.Sprintf("XDG_CACHE_HOME=$PWD/%d .ci/share --current", machine), true)] = true
	}
	if len(shares) == 1 {
		t.Errorf("all begin with %v", shares)
	}
}

func TestCIReportsTheTimeOfBackgroundAndFailedStages(t *testing.T) {
	m := newCIMachine(t)
	m.expect("SLOW=1 .ci/run share", true, `^ +([2-9]|\d\d+) s  share, in the background$`, `\d s  waiting for share$`)
	m.expect("FAILING=lint .ci/run lint", false, `\d s  lint$`)
	m.expect("FAILING=test-race-fsm .ci/run race test", false, `\d s  race, in the background$`, `\d s  test$`)
}

func TestTheRaceDetectorGetsEveryTestThatHasGoroutines(t *testing.T) {
	m := newCIMachine(t)
	for name, text := range map[string]string{
		"pure/a_test.go":        "func TestA(t *testing.T) {\n\t// The others go on.\n}\n",
		"some/a_test.go":        "func TestA(t *testing.T) {\n\tgroup.Go(f)\n}\nfunc TestB(t *testing.T) {}\n",
		"some/c_test.go":        "func TestC(t *testing.T) {}\n",
		"helper/a_test.go":      "func TestA(t *testing.T) {\n\tgo func() {}()\n}\n",
		"helper/helper_test.go": "func TestMain(m *testing.M) {}\nfunc start() { go s.run() }\n",
		"product/server.go":     "func start() {\n\ttime.AfterFunc(d, f)\n}\n",
	} {
		m.write("x/"+name, text)
	}
	output := m.expect("TEST=echo .ci/race ./x | grep '^-run'", true)
	if want := "-run ^(.*)$ ./x/helper\n-run ^(.*)$ ./x/product\n-run ^(TestA|TestB)$ ./x/some"; output != want {
		t.Errorf("it runs\n%s\nwant\n%s", output, want)
	}
	m.expect("TEST=false .ci/race ./x", false)
	m.expect("TEST=echo .ci/race ./x/pure", false, "no file below ./x/pure starts a goroutine")
}
