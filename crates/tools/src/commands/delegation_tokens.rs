//! `kafka-delegation-tokens`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::{ArgGroup, Parser};
use ottla_wire::Str;
use ottla_wire::messages::create_delegation_token_request::CreatableRenewers;
use ottla_wire::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use ottla_wire::messages::describe_delegation_token_response::{
    DescribedDelegationToken as Token, DescribedDelegationTokenRenewer,
};
use ottla_wire::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};
use serde_json::json;

use super::Tool;
use super::acls::principal;
use crate::arguments::BrokerConnectionArgs;
use crate::client::{Client, check};
use crate::java;
use crate::output::{Output, row};

/// Creates, renews, expires and lists delegation tokens.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true), mut_arg("command_config", |arg| arg.required(true)))]
pub struct DelegationTokens {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Create a token
    #[arg(long, group = "action", requires = "max_life_time_period", conflicts_with = "hmac")]
    create: bool,
    /// Renew a token
    #[arg(long, group = "action", requires_all = ["hmac", "renew_time_period"])]
    renew: bool,
    /// Expire a token, or change its expiry time
    #[arg(long, group = "action", requires_all = ["hmac", "expiry_time_period"])]
    expire: bool,
    /// List the tokens that the user may see
    #[arg(long, group = "action", conflicts_with = "hmac")]
    describe: bool,
    /// Owner of the token to create, or of the tokens to list
    #[arg(long, value_name = "TYPE:NAME", value_parser = principal, conflicts_with_all = ["renew", "expire"])]
    owner_principal: Vec<String>,
    /// Principal that can renew the token; may be repeated
    #[arg(long, value_name = "TYPE:NAME", value_parser = principal, conflicts_with = "renew")]
    renewer_principal: Vec<String>,
    /// Maximum lifetime of the token; -1 uses the broker's default
    #[arg(long, value_name = "MS", conflicts_with_all = ["renew", "expire", "describe"])]
    max_life_time_period: Option<i64>,
    /// Time from now until the renewed token expires; -1 uses the broker's default
    #[arg(long, value_name = "MS", conflicts_with_all = ["create", "expire", "describe"])]
    renew_time_period: Option<i64>,
    /// Time from now until the token expires; -1 expires it immediately
    #[arg(long, value_name = "MS", conflicts_with_all = ["create", "renew", "describe"])]
    expiry_time_period: Option<i64>,
    /// The token's HMAC
    #[arg(long)]
    hmac: Option<String>,
}

impl Tool for DelegationTokens {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.brokers.client()?;
        let secret = self.hmac.as_deref().unwrap_or_default();
        let hmac = BASE64.decode(secret).map_err(|_| anyhow::anyhow!("--hmac is not Base64"))?.into();

        let (code, expiry_ms, prefix) =
            match (self.max_life_time_period, self.renew_time_period, self.expiry_time_period) {
                (Some(lifetime), ..) => return self.create(&client, lifetime, out).await,
                (_, Some(period), _) => {
                    out.text(format!(
                        "Calling renew token operation with hmac :{secret} , renew-time-period :{period}"
                    ));
                    let response = client
                        .send(&RenewDelegationTokenRequest {
                            hmac,
                            renew_period_ms: period,
                            ..Default::default()
                        })
                        .await?;
                    (response.error_code, response.expiry_timestamp_ms, "Completed renew operation")
                }
                (.., Some(period)) => {
                    out.text(format!(
                        "Calling expire token operation with hmac :{secret} , expire-time-period :{period}"
                    ));
                    let response = client
                        .send(&ExpireDelegationTokenRequest {
                            hmac,
                            expiry_time_period_ms: period,
                            ..Default::default()
                        })
                        .await?;
                    (response.error_code, response.expiry_timestamp_ms, "Completed expire operation")
                }
                _ => return self.describe(&client, out).await,
            };

        check(code, None)?;
        out.text_without_newline(format!("{prefix}. New expiry date : {}", date(expiry_ms)));
        out.json(&json!({"expiryTimestamp": expiry_ms}));
        Ok(())
    }
}

impl DelegationTokens {
    async fn create(&self, client: &Client, max_lifetime_ms: i64, out: Output) -> anyhow::Result<()> {
        let renewer_list = self.renewer_principal.join(", ");
        out.text(format!("Calling create token operation with renewers :[{renewer_list}] , max-life-time-period :{max_lifetime_ms}"));

        let (owner_principal_type, owner_principal_name) =
            split_principals(&self.owner_principal).next().unzip();
        let renewer = |(principal_type, principal_name)| CreatableRenewers {
            principal_type,
            principal_name,
            ..Default::default()
        };
        let renewers = split_principals(&self.renewer_principal).map(renewer).collect();
        let request = CreateDelegationTokenRequest {
            owner_principal_type,
            owner_principal_name,
            renewers,
            max_lifetime_ms,
            ..Default::default()
        };

        let created = client.send(&request).await?;
        check(created.error_code, None)?;

        out.text(format!("Created delegation token with tokenId : {}", created.token_id));
        let renewer = |(principal_type, principal_name)| DescribedDelegationTokenRenewer {
            principal_type,
            principal_name,
            ..Default::default()
        };
        let token = Token {
            principal_type: created.principal_type,
            principal_name: created.principal_name,
            token_requester_principal_type: created.token_requester_principal_type,
            token_requester_principal_name: created.token_requester_principal_name,
            issue_timestamp: created.issue_timestamp_ms,
            expiry_timestamp: created.expiry_timestamp_ms,
            max_timestamp: created.max_timestamp_ms,
            token_id: created.token_id,
            hmac: created.hmac,
            renewers: split_principals(&self.renewer_principal).map(renewer).collect(),
            ..Default::default()
        };
        show(&[token], out);
        Ok(())
    }

    async fn describe(&self, client: &Client, out: Output) -> anyhow::Result<()> {
        let owner = |(principal_type, principal_name)| DescribeDelegationTokenOwner {
            principal_type,
            principal_name,
            ..Default::default()
        };
        let owners = (!self.owner_principal.is_empty())
            .then(|| split_principals(&self.owner_principal).map(owner).collect());
        match owners {
            None => out.text("Calling describe token operation for current user."),
            Some(_) => out.text(format!(
                "Calling describe token operation for owners: [{}]",
                self.owner_principal.join(", ")
            )),
        }

        let response = client.send(&DescribeDelegationTokenRequest { owners, ..Default::default() }).await?;
        check(response.error_code, None)?;
        out.text_without_newline(format!("Total number of tokens : {}", response.tokens.len()));
        show(&response.tokens, out);
        Ok(())
    }
}

fn split_principals(principals: &[String]) -> impl Iterator<Item = (Str, Str)> {
    principals
        .iter()
        .filter_map(|principal| principal.split_once(':'))
        .map(|(kind, name)| (kind.into(), name.into()))
}

fn date(millis: i64) -> String {
    java::date(millis, "yyyy-MM-dd'T'HH:mm")
}

fn show(tokens: &[Token], out: Output) {
    let line = |cells: [&str; 8]| format!("\n{}", row(cells, &[15, 30, 15, 15, 25, 15, 15, 15]));
    out.text(line([
        "TOKENID",
        "HMAC",
        "OWNER",
        "REQUESTER",
        "RENEWERS",
        "ISSUEDATE",
        "EXPIRYDATE",
        "MAXDATE",
    ]));

    for token in tokens {
        let hmac = BASE64.encode(&token.hmac);
        let owner = format!("{}:{}", token.principal_type, token.principal_name);
        let requester =
            format!("{}:{}", token.token_requester_principal_type, token.token_requester_principal_name);
        let renewers: Vec<_> = token
            .renewers
            .iter()
            .map(|renewer| format!("{}:{}", renewer.principal_type, renewer.principal_name))
            .collect();

        let json = json!({
            "tokenId": &*token.token_id, "hmac": hmac, "owner": owner, "requester": requester, "renewers": renewers,
            "issueTimestamp": token.issue_timestamp, "expiryTimestamp": token.expiry_timestamp, "maxTimestamp": token.max_timestamp,
        });
        let [issued, expiry, max] =
            [token.issue_timestamp, token.expiry_timestamp, token.max_timestamp].map(date);
        out.result(
            &json,
            line([
                &token.token_id,
                &hmac,
                &owner,
                &requester,
                &format!("[{}]", renewers.join(", ")),
                &issued,
                &expiry,
                &max,
            ]),
        );
    }
}
