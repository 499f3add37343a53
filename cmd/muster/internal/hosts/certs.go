package hosts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// certsPoll is how often a command that waits for hosts asks again.
	certsPoll = 300 * time.Millisecond
	// certsWait is how long it waits by default. Hosts that run need seconds.
	certsWait = 2 * time.Minute
	// maxPEMBytes bounds a certificate or key file; a long chain has some kilobytes.
	maxPEMBytes = 256 << 10
)

// CertsCommand is `muster certs`.
func CertsCommand(a *cli.App) *cobra.Command {
	status := func(c *cobra.Command, _ []string) error {
		return withCertificates(c.Context(), a, func(ctx context.Context, c *client.Client) error {
			answer, err := getCertificates(ctx, c)
			if err != nil {
				return err
			}
			return printCertificates(a, answer)
		})
	}
	c := &cobra.Command{
		Use: "certs", Short: "Show and renew the hosts' certificates, and rotate the CA", Args: cli.NoArguments, RunE: status,
		Long: "Show the cluster's CA and each daemon's certificate. Certificates renew themselves after two thirds of their lifetime.",
	}
	c.AddCommand(&cobra.Command{Use: "status", Short: "Show each daemon's expiry and issuer", Args: cli.NoArguments, RunE: status})
	c.AddCommand(certsRenewCommand(a), certsImportKeyCommand(a), certsRotateCommand(a))
	return c
}

func withCertificates(ctx context.Context, a *cli.App, action func(context.Context, *client.Client) error) error {
	a.Patient = true
	return a.WithClient(ctx, func(api *client.Client) error { return action(ctx, api) })
}

func certsRenewCommand(a *cli.App) *cobra.Command {
	var wait time.Duration
	c := &cobra.Command{
		Use: "renew [HOST...]", Short: "Renew the certificates of some or all hosts at once",
		Long: "Renew the certificates of the named hosts, or of all hosts. A host that is down renews when it is back.",
		RunE: cli.OnHosts(func(ctx context.Context, names []string) error {
			return withCertificates(ctx, a, func(ctx context.Context, c *client.Client) error {
				request := &apiv1.RenewCertificatesRequest{RequestId: client.NewRequestID(), Names: names}
				if _, err := c.Certificates().RenewCertificates(ctx, request); err != nil {
					return err
				}
				pending := func(answer *apiv1.GetCertificatesResponse) string { return describePendingRenewals(answer, names) }
				return awaitCertificates(ctx, a, c, wait, pending, "they renew when their daemons are back")
			})
		}),
	}
	c.Flags().DurationVar(&wait, "wait", certsWait, "how long to wait for the hosts; 0 returns at once")
	return c
}

func describePendingRenewals(answer *apiv1.GetCertificatesResponse, names []string) string {
	var pending []string
	for _, daemon := range answer.Certificates {
		if daemon.RenewalRequested && (len(names) == 0 || slices.Contains(names, daemon.Name)) {
			pending = append(pending, daemon.Name)
		}
	}
	if len(pending) == 0 {
		return ""
	}
	slices.SortFunc(pending, notation.Compare)
	return "not renewed yet: " + notation.Fold(slices.Compact(pending))
}

func certsImportKeyCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "import-key FILE", Short: "Hand the present CA's private key to the controllers", Args: cli.ExactlyOne("a key file"),
		Long: "Hand the private key of the cluster's present CA to the controllers, so that certificates renew themselves.\n" +
			"FILE is an unencrypted key in PEM format, or - for standard input.",
		RunE: func(c *cobra.Command, args []string) error {
			key, err := readPEMFile(a, args[0])
			if err != nil {
				return err
			}
			return withCertificates(c.Context(), a, func(ctx context.Context, c *client.Client) error {
				answer, err := c.Certificates().ImportCaKey(ctx, &apiv1.ImportCaKeyRequest{KeyPem: key})
				if err != nil {
					return err
				}
				return a.Report(answer, "Stored the key of CA %s. The other controllers fetch it within seconds.\n", shortPin(answer.Pin))
			})
		},
	}
}

func readPEMFile(a *cli.App, path string) ([]byte, error) {
	data, err := smallfile.ReadArgument(path, a.In, maxPEMBytes)
	switch {
	case errors.Is(err, smallfile.ErrTooLarge):
		return nil, fmt.Errorf("%s has more than %d bytes; give a certificate or key in PEM format", path, maxPEMBytes)
	case err != nil:
		return nil, err
	case len(data) == 0:
		return nil, fmt.Errorf("%s is empty; give a file in PEM format", path)
	}
	return data, nil
}

func getCertificates(ctx context.Context, c *client.Client) (*apiv1.GetCertificatesResponse, error) {
	all, err := c.Certificates().GetCertificates(ctx, &apiv1.GetCertificatesRequest{})
	for err == nil && all.NextPageToken != "" {
		var page *apiv1.GetCertificatesResponse
		page, err = c.Certificates().GetCertificates(ctx, &apiv1.GetCertificatesRequest{Page: &apiv1.Page{Token: all.NextPageToken}})
		all.Certificates = append(all.Certificates, page.GetCertificates()...)
		all.Lagging = append(all.Lagging, page.GetLagging()...)
		all.NextPageToken = page.GetNextPageToken()
	}
	return all, err
}

// awaitCertificates waits until pending returns nothing, then prints the status. Running out of time is an error unless the
// wait is zero.
func awaitCertificates(ctx context.Context, a *cli.App, c *client.Client, wait time.Duration,
	pending func(*apiv1.GetCertificatesResponse) string, remedy string) error {
	deadline := time.Now().Add(wait)
	for {
		answer, err := getCertificates(ctx, c)
		if err != nil {
			return err
		}
		missing := pending(answer)
		if missing == "" || wait == 0 {
			return printCertificates(a, answer)
		}
		if time.Now().After(deadline) {
			return errors.Join(printCertificates(a, answer), fmt.Errorf("%s; %s", missing, remedy))
		}
		if !wake.Sleep(ctx, certsPoll) {
			return fmt.Errorf("stopped waiting, but the controllers go on; %s", missing)
		}
	}
}

func printCertificates(a *cli.App, answer *apiv1.GetCertificatesResponse) error {
	if a.JSON {
		return a.PrintJSON(answer)
	}
	f := &cli.Fields{}
	for _, ca := range answer.Authorities {
		holders := "no controller holds its key"
		if len(ca.KeyHolders) > 0 {
			holders = "key on " + notation.Fold(ca.KeyHolders)
		}
		f.Add("CA", "%s %s; expires %s; %s", shortPin(ca.Pin), ca.Name, ca.ExpireTime.AsTime().Format(time.DateOnly), holders)
	}
	f.Add("Lifetime", "%s", formatLifetime(answer.LifetimeS))
	if answer.Phase != apiv1.RotationPhase_ROTATION_PHASE_UNSPECIFIED {
		f.Add("Rotation", "%s (new CA %s)", phaseName(answer.Phase), shortPin(answer.NewCaPin))
	}
	for _, lag := range describeLags(answer.Lagging) {
		f.Add("Lagging", "%s", lag)
	}
	if len(answer.SkippedHosts) > 0 {
		f.Add("Skipped", "%s", notation.Fold(answer.SkippedHosts))
	}
	for _, warning := range answer.Warnings {
		f.Add("Warning", "%s", warning)
	}
	f.Write(a.Out)
	fmt.Fprintln(a.Out)
	t := cli.Table{Header: []string{"HOST", "DAEMON", "EXPIRES", "ISSUER", "STATE"}}
	for _, daemon := range answer.Certificates {
		expires, issuer := "-", "-"
		if daemon.Serial != "" {
			expires = describe.ISOTime(daemon.ExpireTime.AsTime())
			issuer = shortPin(daemon.IssuerPin)
		}
		t.Add(daemon.Name, daemonName(daemon.Controller), expires, issuer, certificateState(daemon, answer.Authorities))
	}
	t.Write(a.Out, a.Colour)
	return nil
}

func certificateState(daemon *apiv1.HostCertificate, authorities []*apiv1.TrustedCa) string {
	isIssuer := func(ca *apiv1.TrustedCa) bool { return ca.Pin == daemon.IssuerPin }
	switch {
	case daemon.Serial == "":
		return "not reported"
	case !slices.ContainsFunc(authorities, isIssuer):
		return "CA retired"
	case time.Now().After(daemon.ExpireTime.AsTime()):
		return "expired"
	case daemon.RenewalRequested:
		return "renewal requested"
	}
	return "valid"
}

// describeLags returns a line for each kind of daemon and lag, with a host list.
func describeLags(lags []*apiv1.RotationLag) []string {
	type kind struct{ daemon, message string }
	hosts := map[kind][]string{}
	for _, lag := range lags {
		key := kind{daemonName(lag.Controller), lag.Message}
		hosts[key] = append(hosts[key], lag.Name)
	}
	var lines []string
	for key, names := range hosts {
		lines = append(lines, fmt.Sprintf("%s %s %s", key.daemon, notation.Fold(names), key.message))
	}
	slices.Sort(lines)
	return lines
}

func daemonName(controller bool) string {
	if controller {
		return "controller"
	}
	return "agent"
}

func phaseName(phase apiv1.RotationPhase) string {
	return notation.EnumWord(phase)
}

func shortPin(pin string) string { return fmt.Sprintf("%.12s", pin) }

func formatLifetime(seconds uint32) string {
	const day = 86_400
	if seconds > day && seconds%day == 0 {
		return fmt.Sprintf("%d days", seconds/day)
	}
	return (time.Duration(seconds) * time.Second).String()
}
