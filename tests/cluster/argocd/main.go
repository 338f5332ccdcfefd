// The two programs of Argo CD that apply a release. Its own binary also has a server and a CLI, which take long to compile.
package main

import (
	"os"

	"github.com/alicebob/miniredis/v2"
	controller "github.com/argoproj/argo-cd/v3/cmd/argocd-application-controller/commands"
	repositories "github.com/argoproj/argo-cd/v3/cmd/argocd-repo-server/commands"
)

func main() {
	command := controller.NewCommand
	if os.Getenv("ARGOCD_BINARY_NAME") == "argocd-repo-server" {
		command = repositories.NewCommand
		// Both use it only as a cache.
		if err := miniredis.NewMiniRedis().StartAddr("127.0.0.1:6379"); err != nil {
			panic(err)
		}
	}
	if command().Execute() != nil {
		os.Exit(1)
	}
}
