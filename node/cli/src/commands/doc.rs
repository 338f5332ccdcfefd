//! `peat-node doc`: runs the command of [`peat_doc`] with the node that the flags name.

use super::CommandError;
use super::output::Printer;
use crate::ClientArgs;
use peat_doc::DocCommand;

pub(super) async fn run(command: DocCommand<ClientArgs>) -> Result<(), CommandError> {
    let (request, api) = command.check()?;
    Ok(request.send(&super::connect(&api)?, Printer::new(api.output).into()).await?)
}
