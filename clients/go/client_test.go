package peat_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	peat "peat.mesh/clients/go"
)

func TestClientUsesUnixSockets(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "peat.sock")
	newNode(t, "--listen", "unix://"+socket, "--files", "wanted")
	client := newClient(t, peat.Config{Address: "unix://" + socket})
	put(t, client, "one")
	putFile(t, client, "one", "content")
}

func TestNodesAdmitClientsByTokenOrCertificate(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	file := func(name string) string { return filepath.Join(folder, name) }
	write := func(name, content string) {
		if err := os.WriteFile(file(name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	authority := newAuthority(t)
	write("ca", authority.certificate)
	write("other-ca", newAuthority(t).certificate)
	for _, name := range []string{"node", "client"} {
		certificate, key := authority.issue(t)
		write(name+".crt", certificate)
		write(name+".key", key)
	}
	write("tokens", "# mine\n0123456789abcdef\n")
	write("token", "fedcba9876543210")
	node := newNode(t, "--api-auth", "all", "--api-tls-cert", file("node.crt"), "--api-tls-key", file("node.key"),
		"--api-tls-client-ca", file("ca"), "--api-token-file", file("tokens"), "--files", "wanted")
	address := strings.Replace(node.api, "http:", "https:", 1)

	put(t, newClient(t, peat.Config{Address: address, CA: file("ca"), Certificate: file("client.crt"), Key: file("client.key")}), "one")
	withToken := newClient(t, peat.Config{Address: address, CA: file("ca"), TokenFile: file("token")})
	if _, err := withToken.Get(t.Context(), "ships", "one"); codeOf(err) != connect.CodeUnauthenticated {
		t.Error("a wrong token:", err)
	}
	write("token", "0123456789abcdef\n")
	put(t, withToken, "two")
	putFile(t, withToken, "two", "content")
	equal(t, get(getFile(t, withToken, "two", peat.GetFileOptions{})), "content")

	started := time.Now()
	_, err := newClient(t, peat.Config{Address: address, CA: file("other-ca")}).Get(t.Context(), "ships", "one")
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); !ok || time.Since(started) > 5*time.Second {
		t.Error("another authority:", time.Since(started), err)
	}
}

func TestUnusableFilesAreRefusedAtOnce(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, config := range []peat.Config{
		{Address: "https://127.0.0.1:1"},
		{Address: "https://127.0.0.1:1", CA: empty},
		{Address: "https://127.0.0.1:1", CA: empty + "x"},
		{Address: "http://127.0.0.1:1", TokenFile: empty},
		{Address: "http://127.0.0.1:1", TokenFile: empty + "x"},
		{Address: "http://peat.invalid:1", TokenFile: empty},
	} {
		if _, err := peat.New(config); err == nil {
			t.Errorf("%+v is accepted", config)
		}
	}
}

func TestCallsWaitForTheNode(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	node.kill()
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := node.client(t).Get(ctx, "ships", "one")
	if !errors.Is(err, peat.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
	written := make(chan error)
	client := node.client(t)
	go func() {
		_, err := client.Put(t.Context(), "ships", "one", struct{}{}, peat.IfAbsent())
		written <- err
	}()
	node.start()
	if err := <-written; err != nil {
		t.Error(err)
	}
}

func TestWritesWithoutConditionAreRepeatedIfTheAnswerIsLost(t *testing.T) {
	t.Parallel()
	node := newNode(t)
	var losses atomic.Int32
	client := newProxy(t, node, func([]byte) bool { return losses.Add(-1) >= 0 }).client(t)
	losses.Store(2)
	put(t, client, "one")
	losses.Store(1)
	if _, err := client.Put(t.Context(), "ships", "two", struct{}{}, peat.IfAbsent()); !errors.Is(err, peat.ErrUnavailable) {
		t.Error(err)
	}
	if _, err := client.Get(t.Context(), "ships", "two"); err != nil {
		t.Error("the write was not made:", err)
	}
}

// proxy passes calls on to a node.
type proxy struct {
	*httptest.Server
	// open is the number of calls that have not ended.
	open atomic.Int32
}

// newProxy starts a proxy. If loses returns true for the message of a call, the connection breaks instead of an answer.
func newProxy(t *testing.T, node *node, loses func(message []byte) bool) *proxy {
	t.Helper()
	type connection struct{}
	p := &proxy{}
	target, _ := url.Parse(node.api)
	forward := httputil.NewSingleHostReverseProxy(target)
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	forward.Transport = &http.Transport{Protocols: protocols}
	forward.ErrorLog = log.New(io.Discard, "", 0)
	p.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		p.open.Add(1)
		defer p.open.Add(-1)
		message, _ := io.ReadAll(request.Body)
		request.Body = io.NopCloser(bytes.NewReader(message))
		if loses(message) {
			writer = httptest.NewRecorder()
			defer request.Context().Value(connection{}).(net.Conn).Close()
		}
		forward.ServeHTTP(writer, request)
	}))
	p.Config.Protocols = protocols
	p.Config.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connection{}, conn)
	}
	p.Start()
	t.Cleanup(p.Close)
	return p
}

func (p *proxy) client(t *testing.T) *peat.Client {
	t.Helper()
	return newClient(t, peat.Config{Address: p.URL})
}

// authority signs certificates for 127.0.0.1. All texts are PEM.
type authority struct {
	certificate string
	template    *x509.Certificate
	key         *ecdsa.PrivateKey
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	a := &authority{template: template, key: key}
	a.certificate = a.sign(t, template, key)
	return a
}

func (a *authority) issue(t *testing.T) (certificate, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2), NotBefore: a.template.NotBefore, NotAfter: a.template.NotAfter,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	return a.sign(t, template, private), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}))
}

func (a *authority) sign(t *testing.T, template *x509.Certificate, key *ecdsa.PrivateKey) string {
	t.Helper()
	certificate, err := x509.CreateCertificate(rand.Reader, template, a.template, &key.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}))
}
