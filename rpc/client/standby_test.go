package client

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestConnectionsForSyncsAreSeldomPingedButTimeOutAsSoon(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	transport := OpenForSyncs(Direct{TLS: &tls.Config{}}).controllers
	conn, err := transport.DialContext(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	file, err := conn.(*net.TCPConn).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	ms, err := unix.GetsockoptInt(int(file.Fd()), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
	if timeout := time.Duration(ms) * time.Millisecond; err != nil || timeout != pingAfter+pingTimeout {
		t.Errorf("unacknowledged data ends the connection after %v: %v", timeout, err)
	}
	if after := transport.HTTP2.SendPingTimeout; after != standbyPingAfter {
		t.Errorf("an idle connection is pinged after %v", after)
	}
}
