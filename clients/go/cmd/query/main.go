// Command query prints the agents of the mesh from a node's replica.
package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	peat "peat.mesh/clients/go"
	"peat.mesh/clients/go/internal/program"
)

func main() {
	node := program.NodeFlag()
	program.Main("[FLAGS]\n\nPrints the agents of the mesh and their deployments, from a node's replica.", 0, func(ctx context.Context, _ []string) error {
		client, err := peat.New(peat.Config{Address: *node})
		if err != nil {
			return err
		}
		fleet, err := client.Fleet(ctx)
		if err != nil {
			return err
		}
		table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintln(table, "AGENT\tTYPE\tVERSION\tLAST SEEN\tDEPLOYMENTS")
		for _, agent := range fleet {
			var heartbeat struct {
				Type    string `json:"platform_type"`
				Version string `json:"version"`
			}
			// Fields of another type are left out.
			_ = agent.Heartbeat.Decode(&heartbeat)
			var deployments []string
			for _, deployment := range agent.Deployments {
				deployments = append(deployments, strings.TrimSpace(deployment.Package+" "+deployment.Version))
			}
			row := []string{agent.Name, heartbeat.Type, heartbeat.Version, agent.Age.Round(time.Second).String() + " ago", strings.Join(deployments, ", ")}
			for i := range row {
				row[i] = cmp.Or(row[i], "-")
			}
			fmt.Fprintln(table, strings.Join(row, "\t"))
		}
		return table.Flush()
	})
}
