package login

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/internal/jwtform"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// Environment variables. Each replaces the same part of the login file.
const (
	// TokenVariable holds a service token or an OIDC token, and TokenFileVariable names a file with one.
	TokenVariable     = "MUSTER_TOKEN"
	TokenFileVariable = "MUSTER_TOKEN_FILE"
	// SlurmTokenVariable counts if it holds what `scontrol token` printed, and not a token of a Slurm cluster.
	SlurmTokenVariable = "SLURM_JWT"
	// ControllersVariable lists API addresses, separated by commas.
	ControllersVariable = "MUSTER_CONTROLLERS"
	// CAVariable holds the cluster's CA certificates in PEM, and CAFileVariable names a file with them.
	CAVariable     = "MUSTER_CA"
	CAFileVariable = "MUSTER_CA_FILE"
	// FileVariable names the login file.
	FileVariable = "MUSTER_LOGIN_FILE"
)

// Login is the content of the login file. `muster token create --json` prints the same keys.
type Login struct {
	Token       string   `json:"token"`
	Controllers []string `json:"controllers"`
	CAPEM       string   `json:"caPem"`
}

// Path returns the name of the login file.
func Path() (string, error) {
	if path := os.Getenv(FileVariable); path != "" {
		return path, nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("find the login file: %w; set %s", err, FileVariable)
	}
	return filepath.Join(dir, "muster", "login.json"), nil
}

// IsActive reports whether commands use a token instead of the local agent.
func IsActive() bool {
	if hasTokenVariable() || os.Getenv(FileVariable) != "" {
		return true
	}
	if HasAgent() {
		return false
	}
	path, err := Path()
	return err == nil && mayExist(path)
}

// HasAgent reports whether this host has an agent, even one that is restarting.
func HasAgent() bool {
	if mayExist(agentsocket.DefaultPath()) || os.Getenv("SLURM_JOB_ID") != "" {
		return true
	}
	return os.Getenv(agentsocket.Variable) == "" && mayExist(hostlayout.FromEnvironment().AgentConfig())
}

func mayExist(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// hasTokenVariable counts an empty MUSTER_TOKEN too: a missing secret must not give a script its host user's rights.
func hasTokenVariable() bool {
	_, isSet := os.LookupEnv(TokenVariable)
	return isSet || tokenFromVariable() != "" || os.Getenv(TokenFileVariable) != ""
}

// ExtractToken returns the token in a text: the token alone, or the saved output of `scontrol token` or `muster token create --json`.
// Of the JWT that `scontrol token` prints, it returns the service token inside.
func ExtractToken(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	var created struct {
		Token string `json:"token"`
	}
	if json.Unmarshal([]byte(text), &created) == nil {
		return created.Token
	}
	return jwtform.Unwrap(strings.TrimPrefix(text, SlurmTokenVariable+"="))
}

func tokenFromVariable() string {
	if token := os.Getenv(TokenVariable); token != "" {
		return token
	}
	if token := jwtform.Unwrap(os.Getenv(SlurmTokenVariable)); tokentext.IsServiceToken(token) {
		return token
	}
	return ""
}

// Load returns the login in force. On a host with an agent the addresses and the CA may be empty: the agent knows them.
func Load() (Login, error) {
	token, tokenErr := readVariable(tokenFromVariable(), TokenFileVariable)
	ca, caErr := readVariable(os.Getenv(CAVariable), CAFileVariable)
	if err := cmp.Or(tokenErr, caErr); err != nil {
		return Login{}, err
	}
	login := Login{Token: ExtractToken(token), Controllers: SplitAddresses(os.Getenv(ControllersVariable)), CAPEM: ca}
	if hasTokenVariable() && login.Token == "" { // the file's token may be another user's
		return Login{}, fmt.Errorf("the token in %s or %s is empty; set it, or unset the variable", TokenVariable, TokenFileVariable)
	}
	if login.isComplete() || (HasAgent() && os.Getenv(FileVariable) == "") {
		return login, nil
	}
	stored, err := readFile()
	if errors.Is(err, fs.ErrNotExist) && hasTokenVariable() {
		return Login{}, fmt.Errorf("a token also needs %s, and %s or %s; set them, or run `muster login`", ControllersVariable, CAFileVariable, CAVariable)
	}
	if err != nil {
		return Login{}, fmt.Errorf("%w; run `muster login`", err)
	}
	// The stored token goes only to the cluster that it was stored for.
	if login.Token == "" {
		return stored, nil
	}
	login.CAPEM = cmp.Or(login.CAPEM, stored.CAPEM)
	if len(login.Controllers) == 0 {
		login.Controllers = stored.Controllers
	}
	return login, nil
}

func (l Login) isComplete() bool { return l.Token != "" && len(l.Controllers) > 0 && l.CAPEM != "" }

// readVariable returns value or, if that is empty, the content of the file that a variable names.
func readVariable(value, fileVariable string) (string, error) {
	path := os.Getenv(fileVariable)
	if value != "" || path == "" {
		return value, nil
	}
	content, err := smallfile.Read(path, smallfile.MaxCredentialBytes)
	if err != nil {
		return "", fmt.Errorf("%s: %w", fileVariable, err)
	}
	return string(content), nil
}

func readFile() (Login, error) {
	path, err := Path()
	if err != nil {
		return Login{}, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return Login{}, fmt.Errorf("read the login: %w", err)
	}
	if info.Mode().Perm()&0o077 != 0 {
		return Login{}, fmt.Errorf("other users have access to the token in %s (mode %04o, not 0600)", path, info.Mode().Perm())
	}
	content, err := smallfile.Read(path, smallfile.MaxCredentialBytes)
	if err != nil {
		return Login{}, fmt.Errorf("read the login: %w", err)
	}
	var login Login
	if json.Unmarshal(content, &login) != nil || !login.isComplete() {
		return Login{}, fmt.Errorf("%s is damaged", path)
	}
	return login, nil
}

// SplitAddresses reads a list of addresses that commas separate.
func SplitAddresses(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}
