package credentials

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
)

const netrc = `# machine commented.example login no password no
machine nvcr.io login $oauthtoken password ngc#key
machine auth.docker.io
  login hub
  password "two \"words\""
machine site.example login first password one
machine site.example login second password two
machine site.example:5005 login port password three
machine variable.example login v password $TOKEN
machine command.example login AWS password $(echo from | tr a-z A-Z)
machine failing.example login f password $(echo hunter2 >&2; exit 1)
machine syntax.example login s password $(hunter2
default login anyone password leaked
`

// makeHome gives the test a home directory with these files, and hides the real user's.
func makeHome(t *testing.T, files map[string]string) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	for _, variable := range []string{"ENROOT_CONFIG_PATH", "XDG_CONFIG_HOME", "XDG_RUNTIME_DIR", "REGISTRY_AUTH_FILE", "DOCKER_AUTH_CONFIG"} {
		t.Setenv(variable, "")
	}
	t.Setenv("DOCKER_CONFIG", filepath.Join(home, ".docker"))
	for file, content := range files {
		path := filepath.Join(home, file)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// find returns "login:password" for "[USER@]REGISTRY".
func find(t *testing.T, target string) (string, error) {
	user, host, hasUser := strings.Cut(target, "@")
	if !hasUser {
		user, host = "", target
	}
	registry, err := name.NewRegistry(host)
	if err != nil {
		t.Fatal(err)
	}
	login, err := Find(t.Context(), registry.Repo("team/app"), user)
	if err != nil {
		return "", err
	}
	config, err := login.Authenticator.Authorization()
	return config.Username + ":" + config.Password, err
}

func TestEachRegistryGetsOnlyItsOwnLogin(t *testing.T) {
	makeHome(t, map[string]string{
		".config/enroot/.credentials": netrc,
		".docker/config.json":         `{"auths": {"docker.example": {"auth": "ZG9jazplcg=="}, "nvcr.io": {"auth": "ZG9jazplcg=="}}}`,
	})
	t.Setenv("TOKEN", "a*b")
	for target, want := range map[string]string{
		"nvcr.io":             "$oauthtoken:ngc#key",
		"docker.io":           `hub:two "words"`,
		"site.example":        "first:one",
		"second@site.example": "second:two",
		"site.example:5005":   "port:three",
		"site.example:443":    "first:one",
		"variable.example":    "v:a*b",
		"command.example":     "AWS:FROM",
		"docker.example":      "dock:er",
		"commented.example":   ":",
		"other.example":       ":",
	} {
		if got, err := find(t, target); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", target, got, err, want)
		}
	}
}

func TestErrorsNameTheFileButNoSecret(t *testing.T) {
	makeHome(t, map[string]string{".config/enroot/.credentials": netrc, ".docker/config.json": `{"auths": {"docker.example": {"auth": "hunter2"}}}`})
	for target, want := range map[string]string{"failing.example": "expands to nothing", "syntax.example": ".credentials", "docker.example": "config.json"} {
		if _, err := find(t, target); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %q", target, err, want)
		}
	}
}

func TestNamedLoginMustExist(t *testing.T) {
	makeHome(t, map[string]string{".config/enroot/.credentials": netrc})
	if _, err := find(t, "third@site.example"); err == nil || !strings.Contains(err.Error(), "machine site.example login third") {
		t.Errorf("got %v", err)
	}
}
