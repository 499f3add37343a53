package install

import (
	"cmp"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/host/logincheck"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/ops/host/nss"
)

const pamCheckHelp = `Admit a login only if the user has a job on this node. pam_exec runs this command with the user's name in $PAM_USER.
Put its account line before all other account lines and includes: a "sufficient" module there would skip it.
On a session line after pam_systemd, it also moves the session into the user's job with the highest id. The session then has that job's
CPUs, memory and GPUs, and ends with it.

Root and the members of --allow-group are always admitted, and never moved.
The check asks the local agent, so it works while the controllers are down.
If the agent does not answer within --timeout (10s here), the login is refused. MUSTER_ variables are ignored; use --socket.`

// PAMCheckCommand is `muster pam-check`.
func PAMCheckCommand(a *cli.App) *cobra.Command {
	var groups []string
	c := &cobra.Command{
		Use: "pam-check", Short: "Admit SSH logins only for users with a job on this node (for pam_exec)", Long: pamCheckHelp,
		Example: "  # first in /etc/pam.d/sshd\n  account required pam_exec.so quiet stdout /usr/bin/muster pam-check --allow-group admins\n" +
			"  # last\n  session required pam_exec.so quiet stdout /usr/bin/muster pam-check --allow-group admins",
		Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			user := os.Getenv("PAM_USER")
			if user == "" {
				return cli.Usagef("PAM_USER is not set; pam_exec sets it. To try the check, run `PAM_USER=NAME muster pam-check`")
			}
			policy := logincheck.Policy{
				Socket: cmp.Or(a.Socket, hostlayout.Layout{}.AgentSocket()), AllowedGroups: groups,
				Timeout: cmp.Or(a.Timeout, logincheck.DefaultTimeout), Directory: nss.System,
			}
			decide := policy.Check
			switch stack := os.Getenv("PAM_TYPE"); stack {
			case "", "account":
			case "open_session":
				decide = policy.OpenSession
			case "close_session":
				return nil
			default: // In the auth stack, a success could stand in for the password.
				return cli.Usagef("pam-check belongs on an account line or a session line of the PAM configuration, but PAM_TYPE is %q", stack)
			}
			if err := decide(c.Context(), user); err != nil {
				fmt.Fprintf(a.Out, "Access denied: %v\n", err)
				return &cli.ExitError{Code: cli.ExitFailed}
			}
			return nil
		},
	}
	c.Flags().StringSliceVar(&groups, "allow-group", nil, "also admit the members of these `groups` (comma-separated, or repeated)")
	return c
}
