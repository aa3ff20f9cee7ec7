// A member on confluent-kafka-go. It links librdkafka, so the test that needs it builds it.
module ottla.dev/tests/confluent-go

go 1.27.0

require github.com/confluentinc/confluent-kafka-go/v2 v2.16.1
