package nodes

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const loginSection = "Restrict SSH to users with a job"

// pamStack is the page's PAM lines as the only service of a private /etc/pam.d.
type pamStack struct {
	s   *site
	dir string
}

func newPAMStack(s *site, socket, adminGroup string) pamStack {
	command := fmt.Sprintf("pam-check --socket %s --timeout %v", socket, patience/10)
	lines := strings.NewReplacer("pam-check", command, "/usr/bin/muster", filepath.Join(cluster.Bin(s.t), "muster"), "admins", adminGroup,
		"# the existing lines", "account sufficient pam_permit.so"). // as pam_localuser is on RHEL
		Replace(strings.TrimSpace(s.blocks(loginSection)[0]))
	dir := s.t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "sshd"), []byte(lines+"\n"), 0o644); err != nil {
		s.t.Fatal(err)
	}
	return pamStack{s, dir}
}

// expect runs PAM's account and session phases in a mount namespace. denial is part of the message; "" means that the user is admitted.
func (p pamStack) expect(name, denial string) {
	p.s.t.Helper()
	const script = `mount --bind "$1" /etc/pam.d && exec pamtester -- sshd "$2" acct_mgmt open_session close_session 2>&1`
	out := p.s.shell(`unshare --mount --propagation private sh -c "$@"`, script, "sh", p.dir, name)
	if (out.Code == 0) != (denial == "") || !strings.Contains(out.Stdout, denial) {
		p.s.t.Errorf("%q: exit %d, %q%s; want the denial %q", name, out.Code, out.Stdout, out.Stderr, denial)
	}
}

func TestPAMAdmitsOnlyUsersWithAJobOnTheNode(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("pamtester"); err != nil {
		t.Skip("pamtester is not installed")
	}
	if os.Geteuid() != 0 || exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("a mount namespace needs root")
	}
	if _, err := user.Lookup("daemon"); err != nil {
		t.Skip("the user daemon does not exist")
	}
	s := newSite(t, 1, 2)
	if err := os.Chmod(s.Dir, 0o755); err != nil { // The job's user must reach the agent's socket.
		t.Fatal(err)
	}
	socket := filepath.Join(s.Dir, "n2", "agent.sock")
	pam := newPAMStack(s, socket, "daemon")
	s.Env = append(s.Env, "N2_SOCKET="+socket)
	s.await(strings.Replace(firstCommand(s.blocks(loginSection)[1]), "pam-check", "pam-check --socket $N2_SOCKET", 1),
		shownOutput(s.blocks(loginSection)[1]))

	submit := func(node string) string {
		id := s.must("cd /; setpriv --reuid nobody --regid $(id -g nobody) --clear-groups sbatch --parsable -o /dev/null -t 5 --wrap 'sleep 300' -w " + node)
		s.WaitState(patience, id, "RUNNING")
		return id
	}
	submit("n1")
	pam.expect("nobody", "has no job on node n2")
	pam.expect("root", "")
	pam.expect("daemon", "")
	id := submit("n2")
	pam.expect("nobody", "")
	for _, name := range []string{"0", "65534", "--allow-group=x", "nobody;true", "$(true)"} {
		pam.expect(name, "cannot look up the user")
	}

	const openSession = "PAM_TYPE=open_session PAM_USER=nobody setpriv --reuid %s muster pam-check --socket $N2_SOCKET"
	s.await(fmt.Sprintf(openSession, "nobody"), "Access denied: only root may put a session into a job")

	s.Dev("stop", "c1")
	pam.expect("nobody", "")
	pam.expect("bin", "has no job")
	s.Dev("kill", "n2", "--agent-only") // The lease keeper answers.
	s.await("PAM_USER=nobody muster pam-check --socket $N2_SOCKET && echo admitted", "admitted")
	s.Dev("start", "c1")
	s.Dev("start", "n2")
	pam.expect("nobody", "")

	s.must("scancel " + id)
	s.awaitNode("n2", "idle none")
	pam.expect("nobody", "has no job")
	s.await(fmt.Sprintf(openSession, "root"), "Access denied: you have no job on this node; get one with salloc or sbatch first")
	s.Dev("kill", "n2")
	pam.expect("nobody", "did not answer")
	pam.expect("root", "")
	pam.expect("daemon", "")
}

func firstCommand(block string) string {
	line, _, _ := strings.Cut(strings.TrimPrefix(block, "$ "), "\n")
	return line
}

func shownOutput(block string) string {
	_, shown, _ := strings.Cut(block, "\n")
	return strings.TrimSpace(shown)
}
