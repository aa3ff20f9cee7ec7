// Go's clients on a listener of any kind: go-clients franz|sarama|sarama-admin|console|franz-member|franz-transact|sarama-member SETTINGS.json TOPIC.
// The settings have librdkafka's names.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"log"
	"os"
)

type settings map[string]string

func main() {
	var given settings
	check(json.Unmarshal(must(os.ReadFile(os.Args[2])), &given))
	programs := map[string]func(settings, string){
		"franz":          produceUntilInputEnds,
		"sarama":         roundTrip,
		"sarama-admin":   saramaAdmin,
		"console":        askAsRedpandaConsole,
		"franz-member":   franzMember,
		"franz-transact": franzTransact,
		"sarama-member":  saramaMember,
	}
	programs[os.Args[1]](given, os.Args[3])
}

// tls is nil for plain text.
func (s settings) tls() *tls.Config {
	if s["ssl.ca.pem"] == "" {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	config.RootCAs.AppendCertsFromPEM([]byte(s["ssl.ca.pem"]))
	if key := s["ssl.key.pem"]; key != "" {
		config.Certificates = []tls.Certificate{must(tls.X509KeyPair([]byte(s["ssl.certificate.pem"]), []byte(key)))}
	}
	return config
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
