//! Changes the amounts of the billed quota: plans, overrides and grants. None of them runs out, and none may change what
//! a consumer is charged. They are not part of the history, and a cluster below their feature level rejects them.

use super::{
    attempt::{Asker, timed},
    rules::{BILLED, CONSUMERS},
};
use proto::admin::{
    ApplyRequest, GrantLimitRequest, OverrideLimitRequest, ResourceFile, limits_client::LimitsClient,
    resources_client::ResourcesClient,
};

impl Asker<'_> {
    pub(super) fn change_amount(&mut self) {
        let consumer = self.random.pick(&CONSUMERS).copied().unwrap_or("c0");
        let (name, subject) = (BILLED.to_owned(), vec![consumer.to_owned()]);
        let write = Some(tests::admin::write_options());
        let is_done = match self.random.between(0, 3) {
            0 => {
                let plan = if self.random.chance(500) { "small" } else { "large" };
                let text = format!(
                    "consumers: {{ {consumer}: {{ roles: [caller], plan: {plan} }} }}\n\
                     limits: {{ {BILLED}: {{ quota: 100000000/month, per: consumer, \
                     plans: {{ small: {{ quota: 50000000/month }}, large: unlimited }} }} }}"
                );
                let files = vec![ResourceFile { name: "plan.yaml".to_owned(), text, ..ResourceFile::default() }];
                let message = ApplyRequest { write, files, ..ApplyRequest::default() };
                self.unrecorded(async |channel| ResourcesClient::new(channel).apply(timed(message.clone())).await)
            }
            1 => {
                let message = GrantLimitRequest { write, name, subject, amount: 1_000, ..GrantLimitRequest::default() };
                self.unrecorded(async |channel| LimitsClient::new(channel).grant(timed(message.clone())).await)
            }
            choice => {
                let remove = choice == 2;
                let quota = if remove { String::new() } else { "70000000/month".to_owned() };
                let message = OverrideLimitRequest { write, name, subject, quota, remove, ..Default::default() };
                self.unrecorded(async |channel| LimitsClient::new(channel).r#override(timed(message.clone())).await)
            }
        };
        if is_done {
            self.shared.count("amounts changed");
        }
    }
}
