package replica

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

func TestARevokedMemberIsCutOffOnNewAndOpenConnections(t *testing.T) {
	ca := newAuthority(t)
	errRevoked := errors.New("revoked")
	var revoked atomic.Bool
	s, err := listen("id", &Config{RaftListen: "127.0.0.1:0", TLS: ca.config(t, memberUnit), CheckPeer: func(*x509.Certificate) error {
		if revoked.Load() {
			return errRevoked
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	dial := func() (net.Conn, error) {
		conn, err := tls.Dial("tcp", s.Addr().String(), memberTLS(ca.config(t, memberUnit)))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn, sayHello(conn, "id", time.Minute)
	}
	peer, err := dial()
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := s.Accept()
	if err != nil {
		t.Fatal(err)
	}
	revoked.Store(true)
	if _, err := io.WriteString(peer, "x"); err != nil {
		t.Fatal(err)
	}
	if n, err := accepted.Read(make([]byte, 1)); n != 0 || !errors.Is(err, errRevoked) {
		t.Errorf("the open connection delivers %d bytes, %v", n, err)
	}
	if _, err := dial(); err == nil {
		t.Error("a new connection is accepted")
	}
}
