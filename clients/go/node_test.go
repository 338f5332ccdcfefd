// Nodes for the tests: real processes that can be killed and started again.

package peat_test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	peat "peat.mesh/clients/go"
	sidecarv1 "peat.mesh/clients/go/gen/peat/sidecar/v1"
)

// timeout is how long a test waits for a condition, on a busy machine too.
const timeout = 30 * time.Second

// binary is the peat-node to test with.
var binary = os.Getenv("PEAT_NODE_BINARY")

// TestMain starts a node for the examples, which find it by PEAT_NODE_API.
func TestMain(m *testing.M) {
	for _, name := range []string{"API", "API_CA", "API_CERT", "API_KEY", "API_TOKEN_FILE"} {
		_ = os.Unsetenv("PEAT_NODE_" + name)
	}
	os.Exit(func() int {
		if binary == "" {
			flag.Parse()
			fmt.Println("PEAT_NODE_BINARY is not set, so tests with a node and the examples are skipped")
			_ = flag.Set("test.skip", "^Example")
			return m.Run()
		}
		folder, err := os.MkdirTemp("", "peat")
		if err != nil {
			panic(err)
		}
		defer os.RemoveAll(folder)
		node := &node{folder: folder, flags: []string{"--files", "wanted"}}
		node.start()
		defer node.kill()
		_ = os.Setenv("PEAT_NODE_API", node.api)
		return m.Run()
	}())
}

// node is a peat-node with a folder and an address that stay the same when it is started again.
type node struct {
	folder string
	flags  []string
	// api is the address for clients.
	api     string
	process *exec.Cmd
}

// newNode starts a node that ends with the test.
func newNode(t testing.TB, flags ...string) *node {
	t.Helper()
	if binary == "" {
		t.Skip("PEAT_NODE_BINARY is not set")
	}
	n := &node{folder: t.TempDir(), flags: flags}
	t.Cleanup(func() {
		n.kill()
		if t.Failed() {
			t.Logf("log of the node at %s:\n%s", n.api, n.log())
		}
	})
	n.start()
	return n
}

// reservations keeps the garbage collector from closing the listeners that reserve ports.
var reservations sync.Map

// spareAddress returns a free address, whose port no other socket gets while its node is stopped.
//
// The tests of all client libraries run side by side. Each reserves a port by holding the one that is 4,000 higher.
func spareAddress() string {
	for {
		port := 12_000 + rand.IntN(4000)
		reservation, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port+4000))
		if err != nil {
			continue
		}
		reservations.Store(port, reservation)
		address := fmt.Sprintf("127.0.0.1:%d", port)
		if listener, err := net.Listen("tcp", address); err == nil && listener.Close() == nil {
			return address
		}
	}
}

// start returns once the node listens. Its store may still be opening.
func (n *node) start() {
	if n.api == "" {
		n.api = "http://" + spareAddress()
	}
	listen := "tcp://" + n.api[len("http://"):]
	log, err := os.Create(filepath.Join(n.folder, "log"))
	if err != nil {
		panic(err)
	}
	defer log.Close()
	flags := []string{"--data-dir", filepath.Join(n.folder, "data"), "--listen", listen, "--mesh-listen", "127.0.0.1", "--shared-key", "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="}
	n.process = exec.Command(binary, append(flags, n.flags...)...)
	n.process.Env = []string{}
	n.process.Stderr = log
	if err := n.process.Start(); err != nil {
		panic(err)
	}
	n.logged(`Tcp\(([^)]+)\)`)
}

// startEmpty starts the node with a new store.
func (n *node) startEmpty(t *testing.T) {
	must(t, os.RemoveAll(filepath.Join(n.folder, "data")))
	n.start()
}

// kill ends the node with SIGKILL.
func (n *node) kill() {
	if err := n.process.Process.Kill(); !errors.Is(err, os.ErrProcessDone) {
		_ = n.process.Wait()
	}
}

func (n *node) log() string {
	log, _ := os.ReadFile(filepath.Join(n.folder, "log"))
	return string(log)
}

// logged waits for a line and returns the first group of pattern in it.
func (n *node) logged(pattern string) string {
	expression := regexp.MustCompile(pattern)
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		if found := expression.FindStringSubmatch(n.log()); found != nil {
			return found[1]
		}
	}
	panic("the node has not logged " + pattern + ":\n" + n.log())
}

func (n *node) client(t testing.TB) *peat.Client {
	t.Helper()
	return newClient(t, peat.Config{Address: n.api})
}

func newClient(t testing.TB, config peat.Config) *peat.Client {
	t.Helper()
	client, err := peat.New(config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// connect connects n to another node.
func (n *node) connect(t testing.TB, other *node) {
	t.Helper()
	status, err := other.client(t).Sidecar.GetStatus(t.Context(), &sidecarv1.GetStatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	address := other.logged(`udp=\[([^],]+)`)
	request := &sidecarv1.ConnectPeerRequest{EndpointId: status.EndpointAddr, Addresses: []string{address}}
	if _, err := n.client(t).Sidecar.ConnectPeer(t.Context(), request); err != nil {
		t.Fatal(err)
	}
}

// newPair starts two nodes that have had their first sync. The second dials the first, also after a restart.
func newPair(t *testing.T) (one, two *node) {
	one = newNode(t, "--node-id", "harbour")
	two = newNode(t, "--peer", one.logged(`endpoint=(\w+)`)+"@"+one.logged(`udp=\[([^],]+)`))
	for _, each := range []*node{one, two} {
		equal(t, get(each.client(t).WaitFirstSync(t.Context(), timeout)), true)
	}
	return one, two
}

// cut stops the sync of n, until the function that it returns is called.
func (n *node) cut(t *testing.T) (restore func()) {
	sidecar := n.client(t).Sidecar
	get(sidecar.StopSync(t.Context(), &sidecarv1.StopSyncRequest{}))
	return func() { get(sidecar.StartSync(t.Context(), &sidecarv1.StartSyncRequest{})) }
}

// waitFor polls until a condition holds.
func waitFor(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(timeout); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited %v for %s", timeout, what)
		}
	}
}

func codeOf(err error) connect.Code {
	if failure, ok := errors.AsType[*peat.Error](err); ok {
		return failure.Code
	}
	return 0
}
