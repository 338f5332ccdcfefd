// A stand-in for the UDS Remote Agent: it answers the calls of agent sync over HTTP/2, with one deployed package.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
)

func main() {
	for call, answer := range map[string]string{
		"GET /status": `{"version":"1.0.0"}`,
		"POST /zarfapi.v1.ZarfAPIService/ListPackages":            fmt.Sprintf(`{"packages":[{"name":%q,"status":2}]}`, os.Args[1]),
		"POST /registryapi.v1.RegistryService/ListPulledPackages": `{}`,
	} {
		http.HandleFunc(call, func(response http.ResponseWriter, _ *http.Request) {
			response.Header().Set("Content-Type", "application/json")
			fmt.Fprint(response, answer)
		})
	}
	server := http.Server{Addr: ":8080", Protocols: &http.Protocols{}}
	server.Protocols.SetUnencryptedHTTP2(true)
	log.Fatal(server.ListenAndServe())
}
