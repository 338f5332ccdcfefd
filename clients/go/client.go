// Package peat reads, writes and watches the documents of a Peat mesh through the node beside the program. With it,
// agents report their state and execute commands.
package peat

//go:generate go -C tools run . ../..

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	"peat.mesh/clients/go/gen/peat/node/v1/nodev1connect"
	"peat.mesh/clients/go/gen/peat/sidecar/v1/sidecarv1connect"
)

const defaultAddress = "http://127.0.0.1:50051"

// pingInterval is how long a connection may be silent before the client tests it. Streams have no deadline, so only
// pings detect that the node is gone.
const pingInterval = 10 * time.Second

// Config has the node's address and the credentials. Empty fields have the values of the environment variables in
// parentheses.
type Config struct {
	// Address is http://HOST:PORT, https://HOST:PORT or unix:///PATH (PEAT_NODE_API). The default is
	// http://127.0.0.1:50051.
	Address string
	// CA is a PEM file of the CAs that sign the node's certificate (PEAT_NODE_API_CA). It is required with https, because
	// the system's CAs are not trusted.
	CA string
	// Certificate and Key are PEM files to authenticate with (PEAT_NODE_API_CERT, PEAT_NODE_API_KEY).
	Certificate, Key string
	// TokenFile has tokens, one on each line (PEAT_NODE_API_TOKEN_FILE). Each call reads it and sends the first.
	TokenFile string
}

// Client calls a node. Its methods may be called by many goroutines at the same time.
//
// A call stops when its context is done, or after ten seconds if the context has no deadline. Until then it waits for a
// node that is starting, and is repeated if the connection breaks. Updates and writes under a condition are not
// repeated, because the first attempt may have changed the document.
type Client struct {
	// Sidecar and Node have all calls of the API, with the same connection, token and deadlines.
	Sidecar sidecarv1connect.PeatSidecarClient
	Node    nodev1connect.NodeClient

	address   url.URL
	transport *transport
}

// New returns a client that connects at its first call. It fails if config or a file that it names cannot be used.
func New(config Config) (*Client, error) {
	client, err := newClient(config)
	if err != nil {
		return nil, invalid("%w", err)
	}
	return client, nil
}

// Close closes the connections that no call uses. A client that is not closed keeps one for a minute.
func (c *Client) Close() {
	if c.transport != nil {
		c.transport.CloseIdleConnections()
	}
}

func newClient(config Config) (*Client, error) {
	for field, variable := range map[*string]string{
		&config.Address:     "PEAT_NODE_API",
		&config.CA:          "PEAT_NODE_API_CA",
		&config.Certificate: "PEAT_NODE_API_CERT",
		&config.Key:         "PEAT_NODE_API_KEY",
		&config.TokenFile:   "PEAT_NODE_API_TOKEN_FILE",
	} {
		*field = cmp.Or(*field, os.Getenv(variable))
	}
	address, socket, err := parseAddress(cmp.Or(config.Address, defaultAddress))
	if err != nil {
		return nil, err
	}
	transport := &transport{tokenFile: config.TokenFile}
	transport.Protocols = new(http.Protocols)
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingInterval, PingTimeout: pingInterval}
	transport.IdleConnTimeout = time.Minute
	if socket != "" {
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}
	}
	if address.Scheme == "https" {
		if transport.TLSClientConfig, err = tlsConfig(config); err != nil {
			return nil, err
		}
	}
	if config.TokenFile != "" {
		if !isPrivate(address) {
			return nil, fmt.Errorf("a token is not sent in clear text to %s: use https, a Unix socket or loopback", address)
		}
		if _, err := readToken(config.TokenFile); err != nil {
			return nil, err
		}
	}
	client := &http.Client{
		Transport: transport,
		// Nodes do not redirect, and another server must not get the token.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	options := connect.WithInterceptors(connect.UnaryInterceptorFunc(retry))
	return &Client{
		Sidecar: sidecarv1connect.NewPeatSidecarClient(client, address.String(), options),
		Node:    nodev1connect.NewNodeClient(client, address.String(), options),

		address:   *address,
		transport: transport,
	}, nil
}

// parseAddress returns the URL of the API, and the path of the Unix socket if it is on one.
func parseAddress(text string) (address *url.URL, socket string, err error) {
	if socket, ok := strings.CutPrefix(text, "unix://"); ok && strings.HasPrefix(socket, "/") {
		return &url.URL{Scheme: "http", Host: "localhost"}, socket, nil
	}
	text = strings.TrimSuffix(text, "/")
	address, err = url.Parse(text)
	if err == nil && address.Hostname() != "" && isPort(address.Port()) {
		if text == "http://"+address.Host || text == "https://"+address.Host {
			return address, "", nil
		}
	}
	return nil, "", fmt.Errorf("address %q is not one of http://HOST:PORT, https://HOST:PORT or unix:///PATH", text)
}

func isPort(text string) bool {
	_, err := strconv.ParseUint(text, 10, 16)
	return err == nil
}

// isPrivate reports whether nobody on the way to address can read what is sent.
func isPrivate(address *url.URL) bool {
	ip, err := netip.ParseAddr(address.Hostname())
	return address.Scheme == "https" || address.Hostname() == "localhost" || err == nil && ip.IsLoopback()
}

func tlsConfig(config Config) (*tls.Config, error) {
	if config.CA == "" {
		return nil, errors.New("https needs a CA: set PEAT_NODE_API_CA to the PEM file of the CA that signed the node's certificate")
	}
	authorities, err := os.ReadFile(config.CA)
	if err != nil {
		return nil, fmt.Errorf("CA: %w", err)
	}
	result := &tls.Config{RootCAs: x509.NewCertPool()}
	if !result.RootCAs.AppendCertsFromPEM(authorities) {
		return nil, fmt.Errorf("CA: %s has no certificate", config.CA)
	}
	if config.Certificate == "" && config.Key == "" {
		return result, nil
	}
	// Each connection reads the files, since certificates are replaced before they expire.
	result.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		certificate, err := tls.LoadX509KeyPair(config.Certificate, config.Key)
		if err != nil {
			return nil, fmt.Errorf("certificate and key: %w", err)
		}
		return &certificate, nil
	}
	_, err = result.GetClientCertificate(nil)
	return result, err
}

// transport sends the token with every request.
type transport struct {
	http.Transport
	tokenFile string
}

func (t *transport) RoundTrip(request *http.Request) (*http.Response, error) {
	if t.tokenFile != "" {
		token, err := readToken(t.tokenFile)
		if err != nil {
			return nil, connect.NewError(connect.CodeUnauthenticated, err)
		}
		request = request.Clone(request.Context())
		request.Header.Set("Authorization", "Bearer "+token)
	}
	return t.Transport.RoundTrip(request)
}

func readToken(file string) (string, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("token file: %w", err)
	}
	for line := range strings.Lines(strings.TrimPrefix(string(content), "\ufeff")) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			return line, nil
		}
	}
	return "", fmt.Errorf("token file: %s has no token", file)
}
