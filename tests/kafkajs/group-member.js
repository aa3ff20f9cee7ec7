// group-member.js BOOTSTRAP NAME: prints the values of the topic NAME as a member of the group NAME.
const { Kafka, logLevel } = require("kafkajs");

async function main(bootstrap, name) {
  const consumer = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING }).consumer({ groupId: name });
  await consumer.connect();
  await consumer.subscribe({ topic: name, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => console.log(`${message.value}`) });
}

main(process.argv[2], process.argv[3]);
