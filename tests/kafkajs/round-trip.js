// round-trip.js SETTINGS.json TOPIC: writes a record, reads it in a group and prints it. The settings have librdkafka's names.
const { Kafka, logLevel } = require("kafkajs");

async function main(settings, topic) {
  const username = settings["sasl.username"];
  const kafka = new Kafka({
    brokers: [settings["bootstrap.servers"]],
    ssl: { ca: settings["ssl.ca.pem"], cert: settings["ssl.certificate.pem"], key: settings["ssl.key.pem"] },
    sasl: username && { mechanism: "scram-sha-512", username, password: settings["sasl.password"] },
    logLevel: logLevel.NOTHING,
  });
  const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: topic })];
  await producer.connect();
  await producer.send({ topic, messages: [{ value: "hello" }] });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => process.stdout.write(`${message.value}\n`, () => process.exit()),
  });
}

main(require(process.argv[2]), process.argv[3]);
