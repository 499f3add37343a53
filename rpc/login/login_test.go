package login

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

var stored = Login{Token: "muster_stored", Controllers: []string{"c1:7800"}, CAPEM: "stored CA"}

// logIn gives the test a host without an agent, and a login file. It returns the paths of the socket and the file.
func logIn(t *testing.T) (socket, file string) {
	dir := t.TempDir()
	for _, name := range []string{TokenVariable, TokenFileVariable, SlurmTokenVariable, ControllersVariable, CAVariable, CAFileVariable, FileVariable, "SLURM_JOB_ID"} {
		t.Setenv(name, "")
		if err := os.Unsetenv(name); err != nil {
			t.Fatal(err)
		}
	}
	socket, file = filepath.Join(dir, "agent.sock"), filepath.Join(dir, "muster", "login.json")
	t.Setenv("MUSTER_AGENT_SOCKET", socket)
	t.Setenv("XDG_CONFIG_HOME", dir)
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, file, `{"token": "muster_stored", "controllers": ["c1:7800"], "caPem": "stored CA"}`)
	return socket, file
}

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func wantLogin(t *testing.T, want Login) {
	t.Helper()
	if got, err := Load(); !IsActive() || err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("active: %v; got %+v, %v; want %+v", IsActive(), got, err, want)
	}
}

func TestTheAgentWinsOverTheFileAndAVariableOverTheAgent(t *testing.T) {
	socket, _ := logIn(t)
	wantLogin(t, stored)
	t.Setenv("SLURM_JOB_ID", "7")
	if IsActive() {
		t.Error("a job whose agent restarts uses the login file")
	}
	t.Setenv("SLURM_JOB_ID", "")
	write(t, socket, "")
	t.Setenv(SlurmTokenVariable, "a.slurm.token")
	if IsActive() {
		t.Error("a host with an agent uses the login file, or another cluster's SLURM_JWT")
	}
	t.Setenv(SlurmTokenVariable, "muster_given")
	wantLogin(t, Login{Token: "muster_given", Controllers: []string{}})
}

func TestTheStoredTokenGoesOnlyToTheStoredCluster(t *testing.T) {
	logIn(t)
	t.Setenv(ControllersVariable, "other:7800")
	t.Setenv(CAVariable, "other CA")
	wantLogin(t, stored)
}

func TestATokenFileReplacesOnlyTheToken(t *testing.T) {
	logIn(t)
	path := filepath.Join(t.TempDir(), "token")
	t.Setenv(TokenFileVariable, path)
	write(t, path, "a.b.c\n")
	wantLogin(t, Login{Token: "a.b.c", Controllers: stored.Controllers, CAPEM: stored.CAPEM})
	write(t, path, "\n")
	if _, err := Load(); err == nil {
		t.Error("an empty token falls back to the stored one")
	}
}

func TestAFileThatOthersCanReadIsRefused(t *testing.T) {
	_, file := logIn(t)
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(); err == nil || !strings.Contains(err.Error(), "0600") {
		t.Errorf("got %v", err)
	}
}

func TestAnEmptyTokenIsNotTheLocalUser(t *testing.T) {
	socket, _ := logIn(t)
	write(t, socket, "")
	t.Setenv(TokenVariable, "")
	if _, err := Load(); !IsActive() || err == nil || !strings.Contains(err.Error(), "is empty") {
		t.Errorf("active: %v; error: %v", IsActive(), err)
	}
}

// wrapped is "muster_x" as `scontrol token` prints it, with an empty header and no claims.
const wrapped = "e30.e30.bXVzdGVyX3g"

func TestOnlyMustersJWTIsACredential(t *testing.T) {
	for value, want := range map[string]bool{wrapped: true, "muster_x": true, "e30.e30.c2lnbmF0dXJl": false} {
		t.Setenv(TokenVariable, "")
		t.Setenv(SlurmTokenVariable, value)
		if IsCredential(SlurmTokenVariable, value) != want || (tokenFromVariable() == "muster_x") != want {
			t.Errorf("%q gives the token %q; want it used and kept from jobs: %v", value, tokenFromVariable(), want)
		}
	}
}

func TestATokenIsFoundInSavedOutput(t *testing.T) {
	for _, text := range []string{"muster_x", "\ufeffmuster_x\r\n", "SLURM_JWT=muster_x\n", "SLURM_JWT=" + wrapped, `{"token": "muster_x", "caPem": "CA"}`} {
		if token := ExtractToken(text); token != "muster_x" {
			t.Errorf("%q gives %q", text, token)
		}
	}
}
