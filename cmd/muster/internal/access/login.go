package access

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/roles"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/login"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

const (
	// defaultAPIPort is where an installed controller listens.
	defaultAPIPort = "7800"
	// maxLoginInputBytes is far above a token with a CA.
	maxLoginInputBytes = 1 << 20
)

type loginOptions struct {
	tokenFile    string
	caFile       string
	fingerprints []string
}

// LoginCommand is `muster login`.
func LoginCommand(a *cli.App) *cobra.Command {
	var options loginOptions
	c := &cobra.Command{
		Use: "login [ADDRESS,...]", Short: "Store a token, so that commands work on a host outside the cluster",
		Long: `Check a token and store it with the controllers' addresses and the cluster's CA, in ~/.config/muster/login.json or
$MUSTER_LOGIN_FILE. The token comes from stdin or --token-file: a service token, an OIDC token, or the output of
"muster token create --json", which includes addresses and CA.

Without a login, $MUSTER_TOKEN (or $MUSTER_TOKEN_FILE), $MUSTER_CONTROLLERS and $MUSTER_CA (or $MUSTER_CA_FILE) do the same.`,
		Example: "  ssh login1 muster token create laptop --json | muster login\n" +
			"  muster login c1,c2,c3 --ca-file ca.pem --token-file token.txt",
		RunE: func(c *cobra.Command, args []string) error {
			given, err := gatherLogin(c.Context(), a, args, options)
			if err != nil {
				return err
			}
			return storeLogin(c.Context(), a, given)
		},
	}
	c.Flags().StringVar(&options.tokenFile, "token-file", "", "read the token from this `file` instead of stdin")
	c.Flags().StringVar(&options.caFile, "ca-file", "", "`file` with the cluster's CA certificates in PEM")
	c.Flags().StringSliceVar(&options.fingerprints, "ca-fingerprint", nil, "fetch the CA from a controller, and accept it if it has this `SHA-256`")
	return c
}

func gatherLogin(ctx context.Context, a *cli.App, args []string, options loginOptions) (login.Login, error) {
	addresses := login.SplitAddresses(strings.Join(args, ","))
	if slices.ContainsFunc(addresses, func(word string) bool { return tokentext.IsServiceToken(login.ExtractToken(word)) }) {
		return login.Login{}, cli.Usagef("give the token on stdin or with --token-file: other users can see a command line")
	}
	if options.caFile != "" && len(options.fingerprints) > 0 {
		return login.Login{}, cli.Usagef("give --ca-file or --ca-fingerprint, not both")
	}
	given, err := readLoginInput(a, options.tokenFile)
	if err != nil {
		return given, err
	}
	if len(addresses) > 0 {
		given.Controllers = addresses
	}
	if len(given.Controllers) == 0 {
		return given, cli.Usagef("muster login needs the address of a controller, such as c1.example.org:%s", defaultAPIPort)
	}
	for i, address := range given.Controllers {
		given.Controllers[i] = withAPIPort(address)
	}
	switch {
	case options.caFile != "":
		var content []byte
		content, err = smallfile.Read(options.caFile, smallfile.MaxCredentialBytes)
		given.CAPEM = string(content)
	case len(options.fingerprints) > 0:
		given.CAPEM, err = fetchCA(ctx, a, given.Controllers, options.fingerprints)
	case given.CAPEM == "":
		err = cli.Usagef("muster login needs --ca-file or --ca-fingerprint; `muster token create` prints the fingerprint")
	}
	return given, err
}

func withAPIPort(address string) string {
	address = strings.TrimSuffix(strings.TrimPrefix(address, "https://"), "/")
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	return net.JoinHostPort(strings.Trim(address, "[]"), defaultAPIPort)
}

// readLoginInput reads a token, the output of `scontrol token`, or that of `muster token create --json`.
func readLoginInput(a *cli.App, path string) (given login.Login, err error) {
	var content []byte
	if file, isFile := a.In.(*os.File); path == "" && isFile && term.IsTerminal(int(file.Fd())) {
		fmt.Fprint(a.ErrOut, "Token: ")
		content, err = term.ReadPassword(int(file.Fd()))
		fmt.Fprintln(a.ErrOut)
	} else {
		content, err = smallfile.ReadArgument(cmp.Or(path, "-"), a.In, maxLoginInputBytes)
	}
	if err != nil {
		return given, fmt.Errorf("read the token: %w", err)
	}
	text := strings.TrimSpace(string(content))
	if !strings.HasPrefix(text, "{") {
		given.Token = login.ExtractToken(text)
	} else if json.Unmarshal([]byte(text), &given) != nil {
		return given, errors.New("the input is not the output of `muster token create --json`")
	}
	if given.Token == "" {
		return given, cli.Usagef("muster login needs a token on stdin or in --token-file")
	}
	return given, nil
}

// fetchCA returns those of the controllers' CA certificates that have one of the fingerprints. It sends no token.
func fetchCA(ctx context.Context, a *cli.App, controllers, fingerprints []string) (string, error) {
	unverified := &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true} // the fingerprint checks the answer
	cluster := client.OpenDirect(client.Direct{Controllers: controllers, TLS: unverified, Timeout: a.Timeout})
	defer cluster.Close()
	answer, err := cluster.Enrollment().GetAuthority(ctx, &apiv1.GetAuthorityRequest{})
	if err != nil {
		return "", err
	}
	certificates, err := pki.ParseCertificates(answer.CaPem)
	if err != nil {
		return "", fmt.Errorf("read the controller's CA: %w", err)
	}
	var accepted []byte
	for _, certificate := range certificates {
		matches := func(fingerprint string) bool {
			digits := strings.ReplaceAll(strings.TrimPrefix(strings.ToLower(fingerprint), "sha256:"), ":", "")
			return digits == pki.PinOf(certificate).String()
		}
		if slices.ContainsFunc(fingerprints, matches) {
			accepted = append(accepted, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Raw})...)
		}
	}
	if accepted == nil {
		return "", errors.New("the controller's CA has another fingerprint, so the token was not sent; check the address and the fingerprint")
	}
	return string(accepted), nil
}

// storeLogin writes the login file once the cluster has accepted the token.
func storeLogin(ctx context.Context, a *cli.App, given login.Login) error {
	cluster, err := client.OpenRemote(client.Remote{Controllers: given.Controllers, CAPEM: []byte(given.CAPEM), Token: given.Token, Timeout: a.Timeout})
	if err != nil {
		return err
	}
	defer cluster.Close()
	caller, err := cluster.Tokens().GetCaller(ctx, &apiv1.GetCallerRequest{})
	if err != nil {
		return err
	}
	path, err := login.Path()
	if err != nil {
		return err
	}
	content, err := json.MarshalIndent(given, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the login: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("store the login: %w", err)
	}
	if err := atomicfile.Write(path, append(content, '\n'), 0o600); err != nil {
		return fmt.Errorf("store the login: %w", err)
	}
	if !login.IsActive() {
		fmt.Fprintf(a.ErrOut, "muster: warning: this host has an agent, which commands prefer; to use the login set %s=%s\n", login.FileVariable, path)
	}
	return printCaller(a, caller)
}

// LogoutCommand is `muster logout`.
func LogoutCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "logout", Short: "Remove the stored login; its token stays valid until it is revoked", Args: cli.NoArguments,
		RunE: func(*cobra.Command, []string) error {
			path, err := login.Path()
			if err != nil {
				return err
			}
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("remove the login: %w", err)
			}
			return nil
		},
	}
}

// WhoamiCommand is `muster whoami`.
func WhoamiCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "whoami [flags]", Short: "Show as which user, and with which role, the cluster sees you", Args: cli.NoArguments,
		RunE: a.Connected(func(ctx context.Context, cluster *client.Client, _ []string) error {
			caller, err := cluster.Tokens().GetCaller(ctx, &apiv1.GetCallerRequest{})
			if err != nil {
				return err
			}
			return printCaller(a, caller)
		}),
	}
}

func printCaller(a *cli.App, caller *apiv1.GetCallerResponse) error {
	if a.JSON {
		return a.PrintJSON(caller)
	}
	p := caller.Principal
	line := fmt.Sprintf("%s (uid %d) on cluster %s, role %s", p.GetName(), p.GetUid(), caller.ClusterName, roles.Name(caller.Role))
	if caller.Role == apiv1.Role_ROLE_COORDINATOR && len(caller.CoordinatedAccounts) > 0 {
		line += " of " + strings.Join(caller.CoordinatedAccounts, ",")
	}
	if len(p.GetAccounts()) > 0 {
		line += ", restricted to " + strings.Join(p.Accounts, ",")
	}
	switch {
	case p.GetTokenId() != "":
		line += fmt.Sprintf(", by token %s until %s", p.TokenId, describe.ISOTime(caller.ExpireTime.AsTime()))
	case p.GetOidcSubject() != "":
		line += ", by OIDC subject " + p.OidcSubject
	default:
		line += ", by the agent of " + p.GetVouchedBy()
	}
	_, err := fmt.Fprintln(a.Out, line)
	return err
}
