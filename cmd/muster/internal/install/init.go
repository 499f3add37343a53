package install

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/cmd/internal/host/hostsetup"
	"github.com/muster-hpc/muster/cmd/muster/internal/backups"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/hosts"
	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const defaultClusterName = "muster"

const initHelp = `Create a cluster with this host as its first controller and compute node.

The command creates the certificate authority (CA), writes the daemons' configuration to /etc/muster and starts them.
It prints the recovery key for backups, once, and the commands that add more hosts. It is safe to repeat, and refuses
a host that belongs to another cluster. See docs/operator/install.md.`

type initOptions struct {
	settings              hostctl.Settings
	clusterName, file     string
	caCert, caKey         string
	noJobs, ignoreCallers bool
}

// initReport is the JSON of "muster init".
type initReport struct {
	Cluster string `json:"cluster"`
	// RecoveryKey is empty if an earlier run has printed it.
	RecoveryKey string `json:"recoveryKey"`
	Tokens      struct {
		Node       string `json:"node"`
		Login      string `json:"login"`
		Controller string `json:"controller"`
	} `json:"tokens"`
}

// InitCommand is `muster init`.
func InitCommand(a *cli.App) *cobra.Command {
	var o initOptions
	c := &cobra.Command{
		Use: "init", Short: "Create a cluster on this host", Long: initHelp, Args: cli.NoArguments,
		Example: "  muster init\n  muster init --cluster-name lab --no-jobs -f cluster.yaml",
		RunE:    func(c *cobra.Command, _ []string) error { return initCluster(c.Context(), a, o) },
	}
	flags := c.Flags()
	o.settings.AddFlags(flags)
	flags.StringVar(&o.clusterName, "cluster-name", "", "`name` of the cluster (default: that in --file, then "+defaultClusterName+")")
	flags.StringVarP(&o.file, "file", "f", "", "start with this cluster `file`, as for \"muster apply\" (default: one partition with all nodes)")
	flags.StringVar(&o.caCert, "ca-cert", "", "use the site's CA, whose certificate is in this PEM `file`")
	flags.StringVar(&o.caKey, "ca-key", "", "PEM `file` with the private key of --ca-cert")
	flags.BoolVar(&o.noJobs, "no-jobs", false, "make this host a controller and login host, but no compute node")
	flags.BoolVar(&o.ignoreCallers, "ignore-callers", false, "create the cluster although other hosts are calling a controller at this address")
	return c
}

func initCluster(ctx context.Context, a *cli.App, o initOptions) error {
	ca, err := loadSiteCA(o.caCert, o.caKey)
	if err != nil {
		return err
	}
	configuration, file, err := loadFirstConfiguration(a, o)
	if err != nil {
		return err
	}
	host, err := hostctl.Open()
	if err != nil {
		return err
	}
	o.settings.Login = o.noJobs
	return hostsetup.Init(ctx, host, hostsetup.InitOptions{
		Settings:      o.settings,
		Configuration: configuration,
		IsNamed:       o.clusterName != "" || configuration.ClusterName != defaultClusterName,
		CA:            ca,
		IgnoreCallers: o.ignoreCallers,
		Progress:      a.ProgressWriter(),
		Finish: func(ctx context.Context, api *client.Client, record *hostsetup.InitRecord) error {
			return finishInit(ctx, a, api, record, file)
		},
	})
}

// loadSiteCA returns nil if no CA is given.
func loadSiteCA(certFile, keyFile string) (*pki.CA, error) {
	if certFile == "" && keyFile == "" {
		return nil, nil
	}
	if certFile == "" || keyFile == "" {
		return nil, cli.Usagef("--ca-cert and --ca-key go together: the controllers sign the hosts' certificates with that key")
	}
	certPEM, err := smallfile.Read(certFile, smallfile.MaxCredentialBytes)
	if err != nil {
		return nil, fmt.Errorf("--ca-cert: %w", err)
	}
	keyPEM, err := smallfile.Read(keyFile, smallfile.MaxCredentialBytes)
	if err != nil {
		return nil, fmt.Errorf("--ca-key: %w", err)
	}
	ca, err := pki.ImportCA(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("import the CA from %s and %s: %w", certFile, keyFile, err)
	}
	return ca, nil
}

// loadFirstConfiguration returns a nil file if none is given.
func loadFirstConfiguration(a *cli.App, o initOptions) (*apiv1.Configuration, *clusterfile.File, error) {
	configuration := hostsetup.DefaultConfiguration(cmp.Or(o.clusterName, defaultClusterName))
	if refusal := clusterconfig.CheckConfiguration(configuration); refusal != nil {
		return nil, nil, cli.Usagef("--cluster-name: %s", refusal.Sentence)
	}
	if o.file == "" {
		return configuration, nil, nil
	}
	file, err := clusterfile.Load(o.file, a.In)
	if err != nil {
		return nil, nil, err
	}
	if configuration, err = file.Configuration(configuration); err != nil {
		return nil, nil, err
	}
	if o.clusterName != "" && o.clusterName != configuration.ClusterName {
		return nil, nil, cli.Usagef("--cluster-name is %s, but %s names the cluster %s: give one of them", o.clusterName, o.file, configuration.ClusterName)
	}
	admins, uid := configuration.Settings.GetOperatorUids(), uint32(os.Geteuid())
	if len(admins) > 0 && uid != 0 && !slices.Contains(admins, uid) {
		return nil, nil, fmt.Errorf("%s: operator_uids lacks your uid, %d, so you could not administer the cluster: add it", o.file, uid)
	}
	return configuration, file, nil
}

func finishInit(ctx context.Context, a *cli.App, api *client.Client, record *hostsetup.InitRecord, file *clusterfile.File) error {
	switch {
	case file == nil:
	case record.Finished:
		fmt.Fprintln(a.ProgressWriter(), "The cluster file was not applied again; `muster apply -f` does that.")
	default:
		if err := file.Apply(ctx, api.Configuration()); err != nil {
			return err
		}
	}
	key, err := createFirstRecoveryKey(ctx, api, record)
	if err != nil {
		return err
	}
	if a.JSON {
		return printInitReport(ctx, a, api, record.ClusterName, key)
	}
	fmt.Fprintln(a.Out)
	if key == nil {
		fmt.Fprintln(a.Out, "The recovery key was shown earlier. If it is lost, run `muster backup key create --replace`.")
	} else if err := backups.PrintRecoveryKey(a, key); err != nil {
		return err
	}
	fmt.Fprintln(a.Out)
	return hosts.PrintJoinCommands(ctx, a, api)
}

// createFirstRecoveryKey returns nil if the operator has the cluster's key. It replaces the key of an interrupted run, which may
// never have been shown.
func createFirstRecoveryKey(ctx context.Context, api *client.Client, record *hostsetup.InitRecord) (*backup.RecoveryKey, error) {
	status, err := api.Backups().GetBackupStatus(ctx, &apiv1.GetBackupStatusRequest{})
	if err != nil {
		return nil, err
	}
	if status.Recipient != "" && !record.IsUnshownKey(status.Recipient) {
		return nil, nil
	}
	key, err := backup.NewRecoveryKey()
	if err != nil {
		return nil, err
	}
	record.Recipients = []string{status.Recipient, key.Recipient()}
	if err := record.Save(); err != nil {
		return nil, err
	}
	return key, backups.ProposeRecoveryKey(ctx, api, key, status.Recipient)
}

func printInitReport(ctx context.Context, a *cli.App, api *client.Client, cluster string, key *backup.RecoveryKey) error {
	report := initReport{Cluster: cluster}
	if key != nil {
		report.RecoveryKey = key.Secret()
	}
	tokens := &report.Tokens
	for role, text := range map[enroll.Role]*string{enroll.Node: &tokens.Node, enroll.Login: &tokens.Login, enroll.Controller: &tokens.Controller} {
		token, _, err := enroll.CreateToken(ctx, api, enroll.TokenOptions{Role: role})
		if err != nil {
			return err
		}
		*text = token.Text()
	}
	return a.PrintValue(report)
}
