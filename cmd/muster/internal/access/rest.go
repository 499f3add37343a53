package access

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/internal/slurm/rest"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

type restOptions struct {
	listen            string
	certFile, keyFile string
	allowPlaintext    bool
	controllers       []string
	caFile            string
}

// RESTCommand is `muster rest`.
func RESTCommand(a *cli.App) *cobra.Command {
	var options restOptions
	c := &cobra.Command{
		Use: "rest [flags]", Short: "Serve Slurm's REST API (slurmrestd v0.0.41 to v0.0.44)", Args: cli.NoArguments,
		Long: `Serve Slurm's REST API until SIGINT or SIGTERM. Each request is made with the token that it carries, so the server needs no
privileges and keeps no state. It finds the cluster through the local agent, or through --controllers and --ca-file.`,
		Example: "  muster rest\n  muster rest --listen :6820 --tls-cert rest.pem --tls-key rest.key",
		RunE:    func(c *cobra.Command, _ []string) error { return serveREST(c.Context(), a, options) },
	}
	flags := c.Flags()
	flags.StringVar(&options.listen, "listen", "127.0.0.1:6820", "`address` to listen on")
	flags.StringVar(&options.certFile, "tls-cert", "", "`file` with the server's certificate chain in PEM; turns on TLS")
	flags.StringVar(&options.keyFile, "tls-key", "", "`file` with the key of --tls-cert")
	flags.BoolVar(&options.allowPlaintext, "allow-plaintext", false, "serve without TLS on an address other than loopback")
	flags.StringSliceVar(&options.controllers, "controllers", nil, "API `addresses` of the controllers, on a host without an agent")
	flags.StringVar(&options.caFile, "ca-file", "", "`file` with the cluster's CA certificates in PEM, with --controllers")
	return c
}

func serveREST(ctx context.Context, a *cli.App, options restOptions) error {
	if (options.certFile == "") != (options.keyFile == "") {
		return cli.Usagef("give --tls-cert and --tls-key together")
	}
	if (len(options.controllers) == 0) != (options.caFile == "") {
		return cli.Usagef("give --controllers and --ca-file together")
	}
	address, err := net.ResolveTCPAddr("tcp", options.listen)
	if err != nil {
		return cli.Usagef("--listen: %v; give HOST:PORT", err)
	}
	config := rest.Config{
		Locate:  func(ctx context.Context) (client.Remote, error) { return locateCluster(ctx, a, options) },
		Timeout: cmp.Or(max(a.Timeout, 0), client.DefaultTimeout),
		Log:     slog.New(slog.NewTextHandler(a.ErrOut, nil)),
	}
	scheme := "http"
	if options.certFile != "" {
		certificate, err := tls.LoadX509KeyPair(options.certFile, options.keyFile)
		if err != nil {
			return fmt.Errorf("read --tls-cert and --tls-key: %w", err)
		}
		scheme, config.Certificate = "https", &certificate
	} else if !address.IP.IsLoopback() && !options.allowPlaintext {
		return cli.Usagef("tokens sent to %s would cross the network unencrypted; give --tls-cert and --tls-key, or --allow-plaintext", options.listen)
	}
	server, err := rest.New(ctx, config)
	if err != nil {
		return err
	}
	listener, err := net.ListenTCP("tcp", address)
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Out, "listening on %s://%s\n", scheme, listener.Addr())
	return server.Serve(ctx, listener)
}

func locateCluster(ctx context.Context, a *cli.App, options restOptions) (client.Remote, error) {
	if options.caFile == "" {
		return client.Locate(ctx, client.Config{Socket: a.Socket, Timeout: a.Timeout})
	}
	ca, err := smallfile.Read(options.caFile, smallfile.MaxCredentialBytes)
	if err == nil {
		_, err = rpc.Roots(ca)
	}
	if err != nil {
		return client.Remote{}, fmt.Errorf("read --ca-file: %w", err)
	}
	location := client.Remote{CAPEM: ca}
	for _, address := range options.controllers {
		location.Controllers = append(location.Controllers, withAPIPort(address))
	}
	return location, nil
}
