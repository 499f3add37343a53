package hosts

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const rotateHelp = `Replace the cluster's CA with a generated one, or with the site's own (--cert and --key). Jobs keep running and no daemon
restarts.

All hosts first trust both CAs, then get a certificate from the new one, and then drop the old one. Each step waits for every
host. The controllers carry on if this command is interrupted; "muster certs" shows the progress.`

const rotateRemedy = "the rotation goes on when they are back, or without their agents after `muster certs rotate-ca --skip HOSTS`"

// rotateOptions are the flags of `muster certs rotate-ca`.
type rotateOptions struct {
	certFile, keyFile string
	skip              []string
	abort             bool
	wait              time.Duration
}

func certsRotateCommand(a *cli.App) *cobra.Command {
	var o rotateOptions
	c := &cobra.Command{
		Use: "rotate-ca", Short: "Replace the cluster's CA while jobs run", Long: rotateHelp, Args: cli.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := o.check(c); err != nil {
				return err
			}
			return withCertificates(c.Context(), a, func(ctx context.Context, c *client.Client) error { return rotateCA(ctx, a, c, o) })
		},
	}
	flags := c.Flags()
	flags.StringVar(&o.certFile, "cert", "", "PEM `file` with the new CA's certificate, optionally with its chain")
	flags.StringVar(&o.keyFile, "key", "", "PEM `file` with the new CA's unencrypted private key, or - for standard input")
	flags.StringArrayVar(&o.skip, "skip", nil, "continue the rotation without the agents of these `hosts`, which must then join again")
	flags.BoolVar(&o.abort, "abort", false, "end the rotation and keep the old CA; possible until the new CA signs")
	flags.DurationVar(&o.wait, "wait", certsWait, "how long to wait for the hosts; 0 returns at once")
	return c
}

func (o rotateOptions) check(c *cobra.Command) error {
	// An empty value, as from an unset shell variable, must not fall back to generating a CA.
	imports := c.Flags().Changed("cert") || c.Flags().Changed("key")
	skips := len(o.skip) > 0
	switch {
	case imports && (o.certFile == "" || o.keyFile == ""):
		return cli.Usagef("importing a CA needs both --cert FILE and --key FILE")
	case o.abort && (imports || skips):
		return cli.Usagef("--abort takes no --cert, --key or --skip")
	case skips && imports:
		return cli.Usagef("--skip continues a rotation that is in progress: start it first, then skip the hosts that lag")
	}
	return nil
}

func rotateCA(ctx context.Context, a *cli.App, c *client.Client, o rotateOptions) error {
	if o.abort {
		if _, err := c.Certificates().AbortRotation(ctx, &apiv1.AbortRotationRequest{RequestId: client.NewRequestID()}); err != nil {
			return err
		}
		return awaitCertificates(ctx, a, c, o.wait, describePendingRotation, "the rotation is aborted, and they drop its CA when they are back")
	}
	var err error
	if len(o.skip) > 0 {
		err = skipHosts(ctx, c, o.skip)
	} else {
		err = startRotation(ctx, a, c, o)
	}
	if err != nil {
		return err
	}
	if err := awaitCertificates(ctx, a, c, o.wait, describePendingRotation, rotateRemedy); err != nil {
		return err
	}
	fmt.Fprintln(a.ErrOut, "muster: join tokens and backups from before the rotation hold the old CA: once it is complete, create new tokens. "+
		"A scheduled backup follows at once; see `muster backup schedule`")
	return nil
}

func skipHosts(ctx context.Context, c *client.Client, lists []string) error {
	names, err := cli.ParseHostLists(lists)
	if err != nil {
		return err
	}
	_, err = c.Certificates().SkipHosts(ctx, &apiv1.SkipHostsRequest{RequestId: client.NewRequestID(), Names: names})
	return err
}

func startRotation(ctx context.Context, a *cli.App, c *client.Client, o rotateOptions) (err error) {
	request := &apiv1.StartRotationRequest{RequestId: client.NewRequestID()}
	if o.certFile != "" {
		if request.CertificatePem, err = readPEMFile(a, o.certFile); err != nil {
			return err
		}
		request.KeyPem = request.CertificatePem
	}
	if o.keyFile != o.certFile {
		if request.KeyPem, err = readPEMFile(a, o.keyFile); err != nil {
			return err
		}
	}
	_, err = c.Certificates().StartRotation(ctx, request)
	return err
}

func describePendingRotation(answer *apiv1.GetCertificatesResponse) string {
	if len(answer.Lagging) > 0 {
		return strings.Join(describeLags(answer.Lagging), "; ")
	}
	switch answer.Phase {
	case apiv1.RotationPhase_ROTATION_PHASE_DISTRIBUTING, apiv1.RotationPhase_ROTATION_PHASE_REISSUING:
		return "the rotation is " + phaseName(answer.Phase)
	default:
		return ""
	}
}
