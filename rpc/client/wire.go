package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/rpc"
)

// Bounds of connections.
const (
	dialTimeout    = 3 * time.Second // A paused host accepts the connection and stays silent.
	idleTimeout    = 90 * time.Second
	pingAfter      = 5 * time.Second // With pingTimeout, bounds how long a stream from a paused controller lasts.
	pingTimeout    = 3 * time.Second
	maxIdlePerHost = 64
	// maxConnsPerHost keeps a burst of first calls from making a connection each: with HTTP/2 they share a few.
	maxConnsPerHost = 8
	keepAlivePeriod = 15 * time.Second
)

// newTransport returns the scheme and HTTP transport for a TLS configuration; nil means without encryption. With TLS,
// many calls share one HTTP/2 connection, and a connection whose other end is silent for pingAfter is probed, so that
// streams from a paused controller end. dial makes the connections below; nil means directly.
func newTransport(config *tls.Config, dial DialFunc) (string, *http.Transport) {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: keepAlivePeriod}).DialContext
	}
	transport := &http.Transport{
		DialContext:         dial,
		IdleConnTimeout:     idleTimeout,
		MaxIdleConnsPerHost: maxIdlePerHost,
		DisableCompression:  true,
	}
	if config == nil {
		return "http", transport
	}
	transport.DialTLSContext = newSecureDialer(dial, config, mostHandshakes).dial
	transport.ForceAttemptHTTP2 = true
	transport.MaxConnsPerHost = maxConnsPerHost
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout}
	return "https", transport
}

// newWire returns a connect transport to one address. Nothing is compressed: inside a cluster the processor is dearer
// than the network.
func newWire(transport http.RoundTripper, url string) connect.Transport {
	return connecthttp.NewTransport(&http.Client{Transport: transport}, url,
		connecthttp.WithCodecs(codec{BinaryCodec: connectproto.NewBinaryCodec()}),
		connecthttp.WithCompressors(),
		connecthttp.WithReadMaxBytes(rpc.MaxResponseBytes))
}

// frame is an encoded message: a request that may be sent several times is encoded once, and of several answers only the
// first is decoded.
type frame struct{ data []byte }

// codec is the usual one, and passes frames through as they are.
type codec struct{ *connectproto.BinaryCodec }

func (c codec) MarshalWrite(ctx context.Context, dst io.Writer, msg any) error {
	if f, ok := msg.(*frame); ok {
		_, err := dst.Write(f.data)
		return err
	}
	return c.BinaryCodec.MarshalWrite(ctx, dst, msg)
}

func (c codec) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	f, ok := msg.(*frame)
	if !ok {
		return c.BinaryCodec.UnmarshalRead(ctx, src, msg)
	}
	var buffer bytes.Buffer
	if _, err := buffer.ReadFrom(src); err != nil {
		return fmt.Errorf("read a response: %w", err)
	}
	f.data = buffer.Bytes()
	return nil
}

func encodeRequest(msg any) ([]byte, error) {
	message, ok := msg.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("send a request: %T is not a protobuf message", msg)
	}
	data, err := proto.Marshal(message)
	if err != nil {
		return nil, fmt.Errorf("encode the request: %w", err)
	}
	return data, nil
}

// newTryContext returns the context of one try of a call, with a copy of the caller's request headers.
func newTryContext(call context.Context) (context.Context, *connect.CallInfo) {
	ctx, info := connect.NewClientContext(call)
	if outer, ok := connect.CallInfoForClientContext(call); ok {
		for key, values := range outer.RequestHeader().All() {
			info.RequestHeader().SetValues(key, values)
		}
	}
	return ctx, info
}

// mostHandshakes bounds the connections of a transport that are being made at a time. A step over a thousand nodes is read from a thousand
// agents: all their handshakes at once would take longer than dialTimeout allows each of them, and be begun again.
const mostHandshakes = 64

// secureDialer makes TLS connections, a bounded number at a time.
type secureDialer struct {
	plain  DialFunc
	config *tls.Config
	slots  chan struct{}
}

// DialFunc makes a connection that is not encrypted yet, as net.Dialer.DialContext does.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

func newSecureDialer(plain DialFunc, config *tls.Config, most int) *secureDialer {
	config = config.Clone()
	config.NextProtos = []string{"h2", "http/1.1"}
	// Without a list, every hello has a second key on P-384, which no server of Muster uses and which is a quarter of its cost.
	config.CurvePreferences = []tls.CurveID{tls.X25519MLKEM768, tls.X25519, tls.CurveP256, tls.CurveP384}
	return &secureDialer{plain: plain, config: config, slots: make(chan struct{}, most)}
}

// dial connects and shakes hands; dialTimeout counts from when there is room.
func (d *secureDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	select {
	case d.slots <- struct{}{}:
		defer func() { <-d.slots }()
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for other connection attempts: %w", context.Cause(ctx))
	}
	ctx, cancel := context.WithTimeoutCause(ctx, dialTimeout, fmt.Errorf("no connection to %s within %v", address, dialTimeout))
	defer cancel()
	conn, err := d.plain(ctx, network, address)
	if err != nil {
		return nil, err
	}
	secure := tls.Client(conn, d.config) // no server name: rpc.CheckingTLS looks at chain and role
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return secure, nil
}
